"""Parses this node's resource usage from the content of /proc files. Pure.

A missing value is None, and is published to the cluster as ``U`` (status 3.3).
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import field
from typing import Final, NamedTuple

from quorate.base.dataclass import dataclass
from quorate.node.net.interfaces import PHYSICAL
from quorate.rrd.layout import NODE, TIME

ARC_FILE: Final = "/proc/spl/kstat/zfs/arcstats"

_CPU_LINE: Final = re.compile(r"^cpu\d+ ", re.MULTILINE)
_PRESSURE: Final = re.compile(r"^(some|full) avg10=([0-9.]+) ", re.MULTILINE)


class CpuTimes(NamedTuple):
    """Clock ticks since boot, summed over all CPUs."""

    total: int
    idle: int
    iowait: int


class CpuShare(NamedTuple):
    """Fractions of the total CPU time, from 0 to 1."""

    busy: float
    iowait: float


class Traffic(NamedTuple):
    """Bytes since boot."""

    received: int
    sent: int


class Space(NamedTuple):
    """Total and used space in bytes."""

    total: int
    used: int


class Memory(NamedTuple):
    memory: Space
    available: int
    swap: Space


@dataclass(frozen=True, slots=True, kw_only=True)
class Pressure:
    """Pressure stall information: the percentage of the last 10 s in which some or all tasks stalled."""

    some: float | None = None
    full: float | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeUsage:
    """The metrics that a node publishes."""

    uptime: int | None = None
    level: str = ""
    """The subscription level; empty for none."""
    load: float | None = None
    processors: int | None = None
    cpu: CpuShare | None = None
    memory: Memory | None = None
    root: Space | None = None
    traffic: Traffic | None = None
    arc: int | None = None
    """Size of the ZFS ARC in bytes."""
    pressure: Mapping[str, Pressure] = field(default_factory=dict)
    """Keyed by ``cpu``, ``io`` and ``memory``."""


def parse_uptime(text: str) -> int:
    """Parse ``/proc/uptime`` into whole seconds."""
    return int(float(text.split()[0]))


def parse_load(text: str) -> float:
    """Return the one-minute load average from ``/proc/loadavg``."""
    return float(text.split()[0])


def parse_cpu(text: str) -> tuple[int, CpuTimes]:
    """Return the CPU count and CPU times from ``/proc/stat``. User time already includes guest time."""
    for line in text.splitlines():
        words = line.split()
        if words and words[0] == "cpu":
            times = [int(word) for word in words[1:9]]
            return len(_CPU_LINE.findall(text)), CpuTimes(sum(times), times[3], times[4])
    raise ValueError("no line 'cpu'")


def cpu_share(before: CpuTimes, now: CpuTimes) -> CpuShare | None:
    """Return the CPU usage between two samples, or None if no time has passed."""
    total = now.total - before.total
    if total <= 0:
        return None
    # The kernel's idle and iowait counters may decrease.
    iowait = max(0, now.iowait - before.iowait)
    idle = max(0, now.idle - before.idle)
    return CpuShare(max(0.0, 1 - (idle + iowait) / total), min(1.0, iowait / total))


def parse_meminfo(text: str) -> dict[str, int]:
    """Parse ``/proc/meminfo``, converting sizes to bytes."""
    values: dict[str, int] = {}
    for line in text.splitlines():
        key, _, rest = line.partition(":")
        words = rest.split()
        if words and words[0].isdecimal():
            values[key] = int(words[0]) * (1024 if words[1:] == ["kB"] else 1)
    return values


def parse_memory(text: str, shrinkable: int = 0) -> Memory:
    """Return the memory usage from ``/proc/meminfo``; used is total minus available.

    ``shrinkable``: bytes of reclaimable cache that the kernel counts as used.
    """
    values = parse_meminfo(text)
    total, available = values["MemTotal"], min(values["MemTotal"], values["MemAvailable"] + shrinkable)
    swap = Space(values["SwapTotal"], values["SwapTotal"] - values["SwapFree"])
    return Memory(Space(total, max(0, total - available)), available, swap)


def parse_net_dev(text: str) -> dict[str, Traffic]:
    """Return the traffic of each interface from ``/proc/net/dev``."""
    rows = (line.partition(":") for line in text.splitlines() if ":" in line)
    counters = ((name.strip(), rest.split()) for name, _, rest in rows)
    return {name: Traffic(int(words[0]), int(words[8])) for name, words in counters if len(words) > 8}


def parse_traffic(text: str) -> Traffic:
    """Return the total traffic of all physical NICs from ``/proc/net/dev``.

    Bridges, bonds, VLANs and guests' devices would count the same traffic again.
    """
    cards = [traffic for name, traffic in parse_net_dev(text).items() if PHYSICAL.fullmatch(name)]
    return Traffic(sum(card.received for card in cards), sum(card.sent for card in cards))


def parse_pressure(text: str) -> Pressure:
    """Parse a file in ``/proc/pressure/``."""
    found = {kind: float(value) for kind, value in _PRESSURE.findall(text)}
    return Pressure(some=found.get("some"), full=found.get("full"))


def parse_shrinkable_arc(text: str) -> int:
    """Return the bytes that the ZFS ARC can release under memory pressure, from `ARC_FILE`."""
    values = _arc_values(text)
    return max(0, values.get("size", 0) - values.get("c_min", 0))


def parse_arc_bounds(text: str) -> tuple[int, int]:
    """Return the minimum and maximum size of the ZFS ARC, from `ARC_FILE`."""
    values = _arc_values(text)
    return values.get("c_min", 0), values.get("c_max", 0)


def _arc_values(text: str) -> dict[str, int]:
    rows = (line.split() for line in text.splitlines())
    return {words[0]: int(words[2]) for words in rows if len(words) == 3 and words[2].isdecimal()}


def parse_arc(text: str) -> int:
    """Return the current size of the ZFS ARC, from `ARC_FILE`."""
    for line in text.splitlines():
        words = line.split()
        if len(words) == 3 and words[0] == "size":
            return int(words[2])
    raise ValueError("no line 'size'")


def node_value(usage: NodeUsage, now: int, *, old: bool = False) -> bytes:
    """Encode the node's metrics for publishing to the cluster. ``old`` selects the format before 9.0."""
    memory = usage.memory
    cpu, root, traffic = usage.cpu, usage.root, usage.traffic
    known = {
        TIME: now,
        "uptime": usage.uptime,
        "level": usage.level,
        "loadavg": usage.load,
        "maxcpu": usage.processors,
        "cpu": cpu and cpu.busy,
        "iowait": cpu and cpu.iowait,
        "memtotal": memory and memory.memory.total,
        "memused": memory and memory.memory.used,
        "swaptotal": memory and memory.swap.total,
        "swapused": memory and memory.swap.used,
        "roottotal": root and root.total,
        "rootused": root and root.used,
        "netin": traffic and traffic.received,
        "netout": traffic and traffic.sent,
        "memavailable": memory and memory.available,
        "arcsize": usage.arc,
    }
    return NODE.value({**known, **pressure_columns(usage.pressure)}, old=old)


def pressure_columns(pressure: Mapping[str, Pressure]) -> dict[str, object]:
    """Return the pressure values by RRD column name. Each RRD kind uses only the columns that it has."""
    found: dict[str, object] = {}
    for kind, shares in pressure.items():
        found |= {f"pressure{kind}some": shares.some, f"pressure{kind}full": shares.full}
    return found
