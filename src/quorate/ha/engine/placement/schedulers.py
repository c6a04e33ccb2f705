"""The load of the online nodes, and their ranking by the schedulers basic, static and dynamic."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from math import hypot, sqrt
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.config.availability.ha_model import Scheduler
from quorate.config.availability.ha_state import Service
from quorate.ha.engine.view import GuestLoad, Load

WEIGHTS: Final = (1 / 18, 2 / 18, 5 / 18, 10 / 18)
"""Of the TOPSIS criteria: mean CPU, highest CPU, mean memory, highest memory."""

_MICRO: Final = 1_000_000
"""CPUs are summed as integer millionths, so that a sum does not depend on the order of the updates."""

_SCORE_DIGITS: Final = 9
"""Scores that differ only by rounding errors are a tie, which the node name decides."""

_NOISE: Final = 1e-14
"""Criteria are at least 1, so a smaller spread between alternatives is a rounding error."""

_NO_SIZE: Final = GuestLoad()
_AT_NODE: Final = frozenset({"started", "request_stop", "fence", "freeze", "error", "recovery"})

_Locations = list[tuple[str, bool]]
"""The nodes on which a guest counts, and whether each node's measurements include it."""


@dataclass(slots=True)
class _Totals:
    """The number and configured size of some guests on one node."""

    count: int = 0
    micro_cpus: int = 0
    memory: int = 0
    promised: int = 0
    """Like `memory`, but a running container counts with its use: its limit is rarely reached."""


class Usage:
    """What runs or is going to run on each online node, for one round.

    ``services`` is the master's own table. Call `update` after each change to it.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        online: Iterable[str],
        services: Mapping[str, Service],
        owners: Mapping[str, str],
        load: Load,
    ) -> None:
        self.nodes = tuple(sorted(online))
        self.online = frozenset(self.nodes)
        self.services = services
        self.load = load
        self._owners = owners
        self._counted: dict[str, _Locations] | None = None
        self._present = {node: _Totals() for node in self.nodes}
        self._pending = {node: _Totals() for node in self.nodes}
        self._sized = frozenset(
            node for node, size in load.nodes.items() if size.max_cpu > 0 and size.max_memory > 0
        )
        self.scheduler = scheduler
        self.warning: str | None = None
        if scheduler != "basic" and (missing := sorted(self.online - self._sized)):
            self.scheduler = "basic"
            self.warning = (
                f"using the basic scheduler instead of '{scheduler}': CPU count and memory size of "
                f"{', '.join(missing)} are unknown; check that pvestatd runs there"
            )

    def nodes_of(self, sid: str) -> tuple[str, ...]:
        """Return the online nodes on which a service counts as present; the target of a move is last."""
        service = self.services.get(sid)
        if service is None:
            return ()
        if service.state in _AT_NODE:
            return (service.node,) if service.node in self.online else ()
        nodes: tuple[str | None, ...] = ()
        if service.state in {"migrate", "relocate"}:
            nodes = (service.node, service.target)
        elif service.state == "request_start_balance":
            nodes = (service.target,)
        return tuple(node for node in dict.fromkeys(nodes) if node is not None and node in self.online)

    def update(self, sid: str) -> None:
        """Recount a service that was added, changed or removed."""
        if self._counted is None:
            return
        guest = self.load.guests.get(sid, _NO_SIZE)
        self._add(sid, guest, self._counted.get(sid, []), -1)
        self._counted[sid] = self._locations(sid, guest)
        self._add(sid, guest, self._counted[sid], 1)

    def rank(self, sid: str, candidates: Iterable[str]) -> list[str]:
        """Order nodes from best to worst for starting a guest."""
        if self.scheduler == "basic":
            present = self._totals()[0]
            return sorted(candidates, key=lambda node: (present[node].count, node))
        scores = self.scores(sid)
        return sorted(candidates, key=lambda node: (-round(scores[node], _SCORE_DIGITS), node))

    def scores(self, sid: str) -> dict[str, float]:
        """Return the TOPSIS score of starting a guest on each online node (static and dynamic only)."""
        guest = self.load.guests.get(sid, _NO_SIZE)
        cpu, memory = self.utilization(starting=True)
        sizes = [self.load.nodes[node] for node in self.nodes]
        criteria = (
            *_criteria(cpu, [configured_cpus(guest, size.max_cpu) / size.max_cpu for size in sizes]),
            *_criteria(memory, [guest.max_memory / size.max_memory for size in sizes]),
        )
        return dict(zip(self.nodes, topsis(criteria), strict=True))

    def utilization(self, *, starting: bool) -> tuple[list[float], list[float]]:
        """Return the used share of the CPUs and of the memory of `nodes` (static and dynamic only).

        With ``starting``, the dynamic scheduler adds the guests that the measurements do not include yet.
        """
        present, pending = self._totals()
        cpu, memory = [], []
        for node in self.nodes:
            size = self.load.nodes[node]
            if self.scheduler == "static":
                used = present[node].micro_cpus, present[node].memory
            elif starting:
                used = round(size.cpu * _MICRO) + pending[node].micro_cpus, size.memory + pending[node].memory
            else:
                used = round(size.cpu * _MICRO), size.memory
            cpu.append(used[0] / _MICRO / size.max_cpu)
            memory.append(used[1] / size.max_memory)
        return cpu, memory

    def free_memory(self, node: str) -> int | None:
        """Return the bytes of a node that are neither in use nor promised to a guest, or None if unknown.

        The result is negative if the node is overcommitted.
        """
        if node not in self._sized:
            return None
        present, pending = self._totals()
        size = self.load.nodes[node]
        return size.max_memory - max(present[node].promised, size.memory + pending[node].memory)

    def unused_memory(self, node: str) -> int | None:
        """Return `free_memory` with all running guests counted by their use."""
        if node not in self._sized:
            return None
        size = self.load.nodes[node]
        return size.max_memory - size.memory - self._totals()[1][node].memory

    def _totals(self) -> tuple[dict[str, _Totals], dict[str, _Totals]]:
        """Return the totals of all guests and of those that do not run yet. Most rounds need neither."""
        if self._counted is None:
            self._counted = {}
            for sid in self.services.keys() | self.load.guests.keys():
                self.update(sid)
        return self._present, self._pending

    def _locations(self, sid: str, guest: GuestLoad) -> _Locations:
        service = self.services.get(sid)
        if service is None:
            owner = self._owners.get(sid, "")
            return [(owner, True)] if guest.running and owner in self.online else []
        return [(node, guest.running and node == self._owners.get(sid)) for node in self.nodes_of(sid)]

    def _add(self, sid: str, guest: GuestLoad, locations: _Locations, sign: int) -> None:
        for node, measured in locations:
            size = self.load.nodes.get(node)
            micro_cpus = round(configured_cpus(guest, size.max_cpu if size else 0) * _MICRO)
            for totals in (self._present[node],) if measured else (self._present[node], self._pending[node]):
                totals.count += sign
                totals.micro_cpus += sign * micro_cpus
                totals.memory += sign * guest.max_memory
                totals.promised += sign * (
                    guest.memory if measured and sid.startswith("ct:") else guest.max_memory
                )


def configured_cpus(guest: GuestLoad, node_cpus: float) -> float:
    """Return a guest's CPUs on a node. A guest without a limit gets all; one of unknown size gets none."""
    return guest.max_cpu or (node_cpus if guest.max_memory else 0.0)


def topsis(criteria: Sequence[Sequence[float]]) -> list[float]:
    """Score alternatives from 0 (worst) to 1, given a column of costs for each of `WEIGHTS`."""
    to_best, to_worst = [], []
    for weight, column in zip(WEIGHTS, criteria, strict=True):
        best, worst = min(column), max(column)
        if worst - best > _NOISE:
            scale = weight / hypot(*column)
            to_best.append([(value - best) * scale for value in column])
            to_worst.append([(worst - value) * scale for value in column])
    if not to_best:
        return [0.0] * len(criteria[0])
    distances = zip(map(hypot, *to_best), map(hypot, *to_worst), strict=True)
    return [worst / (worst + best) for best, worst in distances]


def _criteria(shares: Sequence[float], added: Sequence[float]) -> tuple[list[float], list[float]]:
    """Return 1 + root mean square and 1 + maximum of the shares, for adding a guest to each node in turn."""
    squares = sum(share * share for share in shares)
    highest, count = max(shares), len(shares)
    pairs = list(zip(shares, added, strict=True))
    return (
        [1 + sqrt((squares + more * (2 * share + more)) / count) for share, more in pairs],
        [1 + max(highest, share + more) for share, more in pairs],
    )
