"""Chooses the CPUs of containers that have ``cores``, so that all CPUs carry a similar number. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from itertools import groupby

from quorate.base.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class Claim:
    """``cpus``: those that the container has now. ``cores``: how many it is to have; None keeps ``cpus``."""

    cpus: frozenset[int]
    cores: int | None


def balance(available: Collection[int], claims: Mapping[int, Claim]) -> dict[int, frozenset[int]]:
    """Return the CPUs by VMID for each claim with ``cores``. A balanced assignment is left as it is."""
    load = Counter(cpu for claim in claims.values() if claim.cores is None for cpu in claim.cpus)
    wanted = {vmid: claim.cores for vmid, claim in sorted(claims.items()) if claim.cores is not None}
    chosen = {vmid: set(claims[vmid].cpus.intersection(available)) for vmid in wanted}
    load.update(cpu for cpus in chosen.values() for cpu in cpus)

    def rank(cpu: int) -> tuple[int, int]:
        return load[cpu], cpu

    for vmid, cpus in chosen.items():
        while len(cpus) > wanted[vmid]:
            cpus.remove(cpu := max(cpus, key=rank))
            load[cpu] -= 1
        missing = wanted[vmid] - len(cpus)
        added = sorted(set(available) - cpus, key=rank)[:missing]
        cpus.update(added)
        load.update(added)
    has_moved = True
    while has_moved:  # each move lowers the sum of the squared loads
        has_moved = False
        for cpus in chosen.values():
            if cpus and (others := set(available) - cpus):
                source, target = max(cpus, key=rank), min(others, key=rank)
                if load[source] - load[target] > 1:
                    cpus.symmetric_difference_update((source, target))
                    load.update({source: -1, target: 1})
                    has_moved = True
    return {vmid: frozenset(cpus) for vmid, cpus in chosen.items()}


def parse_cpus(text: str) -> frozenset[int]:
    """Parse the kernel's list format, such as ``0-3,8``. Raises ValueError."""
    ranges = (part.partition("-") for part in text.strip().split(",") if part)
    return frozenset(cpu for first, _, last in ranges for cpu in range(int(first), int(last or first) + 1))


def cpus_text(cpus: Collection[int]) -> str:
    """Return the kernel's list format."""
    runs = ([cpu for _, cpu in run] for _, run in groupby(enumerate(sorted(cpus)), lambda x: x[1] - x[0]))
    return ",".join(f"{run[0]}-{run[-1]}" if len(run) > 1 else str(run[0]) for run in runs)
