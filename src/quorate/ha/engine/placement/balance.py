"""Automatic balancing: find the move that evens out the load of the nodes the most."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence, Set
from itertools import accumulate
from math import fsum, sqrt
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.config.availability.ha_model import HaSettings
from quorate.config.availability.ha_state import Service
from quorate.ha.engine.placement.schedulers import Usage, configured_cpus, topsis
from quorate.ha.engine.placement.selection import Selector

MIN_ROUND_INTERVAL: Final = 9.0
"""Seconds. The hold duration counts regular rounds of 10 s, not the extra ones after a file changed."""

_RESOLUTION: Final = 1e12
"""Costs that differ only by rounding errors are a tie, which SID and node name decide."""


@dataclass(frozen=True, slots=True)
class Move:
    """A move of ``sid`` and its started partners (all in ``sids``), with the imbalance before and after."""

    sid: str
    sids: tuple[str, ...]
    source: str
    target: str
    before: float
    after: float


class Balancer:
    """Tracks for how long the load has been uneven. ``scaled`` (D24) limits the imbalance to 0…1."""

    def __init__(self, *, scaled: bool = True) -> None:
        self._scaled = scaled
        self._rounds = 0
        self._counted_at: float | None = None

    def propose(
        self, selector: Selector, settings: HaSettings, now: float, exempt: Set[str] = frozenset()
    ) -> Iterator[Move]:
        """Count this round, and return the worthwhile moves, best first, if balancing is due.

        The ``exempt`` resources stay, and so do their partners.
        """
        usage = selector.usage
        if (
            not settings.auto_rebalance
            or usage.scheduler == "basic"
            or any(map(_is_moving, usage.services.values()))
        ):
            self._rounds = 0
            return iter(())
        if self._counted_at is not None and now - self._counted_at < MIN_ROUND_INTERVAL:
            return iter(())
        self._counted_at = now
        before = imbalance(_node_loads(*usage.utilization(starting=False)), scaled=self._scaled)
        self._rounds = self._rounds + 1 if before > settings.rebalance_threshold / 100 else 0
        if self._rounds < max(1, settings.rebalance_hold_rounds):
            return iter(())
        self._rounds = 0
        return self._moves(selector, settings, before, exempt)

    def _moves(
        self, selector: Selector, settings: HaSettings, before: float, exempt: Set[str]
    ) -> Iterator[Move]:
        for move in rank_moves(
            selector, use_topsis=settings.rebalance_method == "topsis", scaled=self._scaled, exempt=exempt
        ):
            if move.after >= before or (before - move.after) / before < settings.rebalance_margin / 100:
                return
            yield move


def imbalance(loads: Sequence[float], *, scaled: bool) -> float:
    """Return the standard deviation of the nodes' loads divided by their mean."""
    count, total = len(loads), fsum(loads)
    if count <= 1 or total <= 0:
        return 0.0
    mean = total / count
    variation = sqrt(fsum((load - mean) ** 2 for load in loads) / count) / mean
    return variation / sqrt(count - 1) if scaled else variation


def rank_moves(
    selector: Selector, *, use_topsis: bool, scaled: bool, exempt: Set[str] = frozenset()
) -> Iterator[Move]:
    """Yield every move that the rules allow, best first, whether or not it is an improvement."""
    usage = selector.usage
    candidates = list(_candidates(selector, exempt))
    if not candidates:
        return
    cpu, memory = usage.utilization(starting=False)
    loads = _node_loads(cpu, memory)
    if use_topsis:
        criteria = (
            *_criteria(cpu, candidates, [candidate.cpu for candidate in candidates]),
            *_criteria(memory, candidates, [candidate.memory for candidate in candidates]),
        )
        costs = [-score for score in topsis(criteria)]
    else:
        costs = _imbalance_costs(loads, candidates)
    keys = [round(cost * _RESOLUTION) for cost in costs]
    starts = [0, *accumulate(len(candidate.targets) for candidate in candidates)]
    before = imbalance(loads, scaled=scaled)
    for position in sorted(range(len(keys)), key=keys.__getitem__):
        number = bisect_right(starts, position) - 1
        candidate = candidates[number]
        source, target = candidate.source, candidate.targets[position - starts[number]]
        moved = _node_loads(candidate.cpu, candidate.memory)
        after = list(loads)
        after[source] -= moved[source]
        after[target] += moved[target]
        sids, nodes = candidate.sids, usage.nodes
        yield Move(sids[0], sids, nodes[source], nodes[target], before, imbalance(after, scaled=scaled))


@dataclass(frozen=True, slots=True)
class _Candidate:
    """Services that move together. Nodes are indexes into `Usage.nodes`."""

    sids: tuple[str, ...]
    source: int
    targets: list[int]
    cpu: list[float]
    """The share of each node's CPUs that the services would use there; likewise ``memory``."""
    memory: list[float]


def _is_moving(service: Service) -> bool:
    if service.cmd is not None and service.cmd[0] != "stop":
        return True
    return service.state in {"migrate", "relocate", "request_start_balance"}


def _node_loads(cpu: Sequence[float], memory: Sequence[float]) -> list[float]:
    return [(c + m) / 2 for c, m in zip(cpu, memory, strict=True)]


def _candidates(selector: Selector, exempt: Set[str]) -> Iterator[_Candidate]:
    usage = selector.usage
    index = {node: number for number, node in enumerate(usage.nodes)}
    node_cpus = [usage.load.nodes[node].max_cpu for node in usage.nodes]
    node_memory = [usage.load.nodes[node].max_memory for node in usage.nodes]
    started = {sid: service.node for sid, service in usage.services.items() if service.state == "started"}
    seen: set[str] = set()
    for sid, node in sorted(started.items()):
        if sid in seen:
            continue
        together = selector.constraints.together.get(sid, (sid,))
        sids = tuple(other for other in together if other in started)
        seen.update(sids)
        if (
            node not in index
            or not exempt.isdisjoint(together)
            or any(started[other] != node for other in sids)
        ):
            continue
        if targets := [index[target] for target in selector.targets(sid) if target != node]:
            cpus, whole_nodes, memory = _size(usage, sids)
            cpu_shares = [cpus / size + whole_nodes for size in node_cpus]
            yield _Candidate(sids, index[node], targets, cpu_shares, [memory / size for size in node_memory])


def _size(usage: Usage, sids: Sequence[str]) -> tuple[float, float, int]:
    """Return the guests' CPUs, how many of them count with all CPUs of their node, and their memory."""
    guests = [usage.load.guests[sid] for sid in sids if sid in usage.load.guests]
    if usage.scheduler == "dynamic":
        running = [guest for guest in guests if guest.running]
        return fsum(guest.cpu for guest in running), 0, sum(guest.memory for guest in running)
    unlimited = sum(configured_cpus(guest, 1) for guest in guests if not guest.max_cpu)
    return fsum(guest.max_cpu for guest in guests), unlimited, sum(guest.max_memory for guest in guests)


def _imbalance_costs(loads: Sequence[float], candidates: Sequence[_Candidate]) -> list[float]:
    """Return Σ load² / (Σ load)² after each move, which grows with the imbalance and costs O(1) per move."""
    total, squares = fsum(loads), fsum(load * load for load in loads)
    costs: list[float] = []
    for candidate in candidates:
        moved = _node_loads(candidate.cpu, candidate.memory)
        freed = moved[candidate.source]
        rest, rest_squares = total - freed, squares - freed * (2 * loads[candidate.source] - freed)
        costs += [
            (rest_squares + moved[target] * (2 * loads[target] + moved[target]))
            / ((rest + moved[target]) ** 2 or 1)
            for target in candidate.targets
        ]
    return costs


def _criteria(
    shares: Sequence[float], candidates: Sequence[_Candidate], sizes: Sequence[Sequence[float]]
) -> tuple[list[float], list[float]]:
    """Return 1 + root mean square and 1 + maximum of the shares after each move."""
    count, squares = len(shares), fsum(share * share for share in shares)
    second, first = sorted(shares)[-2:]
    means: list[float] = []
    peaks: list[float] = []
    for candidate, size in zip(candidates, sizes, strict=True):
        old, freed = shares[candidate.source], size[candidate.source]
        rest = squares - freed * (2 * old - freed)
        peak = max(second if old == first else first, old - freed)
        # abs: a rounding error can take a sum of squares just below zero.
        means += [
            1 + sqrt(abs(rest + size[t] * (2 * shares[t] + size[t])) / count) for t in candidate.targets
        ]
        peaks += [1 + (new if (new := shares[t] + size[t]) > peak else peak) for t in candidate.targets]
    return means, peaks
