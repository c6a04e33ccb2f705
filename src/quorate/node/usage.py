"""This node's usage out of the kernel's texts. Pure: nothing is read here.

Texts that lack a value give None for it, which the cluster is told as ``U`` (status 3.3).
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from quorate.node.net.interfaces import PHYSICAL
from quorate.rrd.layout import NODE, TIME

ARC_FILE: Final = "/proc/spl/kstat/zfs/arcstats"

_CPU_LINE: Final = re.compile(r"^cpu\d+ ", re.MULTILINE)
_PRESSURE: Final = re.compile(r"^(some|full) avg10=([0-9.]+) ", re.MULTILINE)


class CpuTimes(NamedTuple):
    """Clock ticks since boot, all processors together."""

    total: int
    idle: int
    iowait: int


class CpuShare(NamedTuple):
    """0 to 1 of all processors."""

    busy: float
    iowait: float


class Traffic(NamedTuple):
    """Bytes since boot."""

    received: int
    sent: int


class Space(NamedTuple):
    """Bytes."""

    total: int
    used: int


class Memory(NamedTuple):
    memory: Space
    available: int
    swap: Space


@dataclass(frozen=True, slots=True, kw_only=True)
class Pressure:
    """Share of the last 10 s in which some or all work waited, in percent."""

    some: float | None = None
    full: float | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeUsage:
    """Everything that is told about a node."""

    uptime: int | None = None
    level: str = ""
    """Of the subscription: none."""
    load: float | None = None
    processors: int | None = None
    cpu: CpuShare | None = None
    memory: Memory | None = None
    root: Space | None = None
    traffic: Traffic | None = None
    arc: int | None = None
    """Bytes of the ZFS cache."""
    pressure: Mapping[str, Pressure] = field(default_factory=dict)
    """``cpu``, ``io``, ``memory``."""


def parse_uptime(text: str) -> int:
    """``/proc/uptime``, whole seconds."""
    return int(float(text.split()[0]))


def parse_load(text: str) -> float:
    """``/proc/loadavg``: of the last minute."""
    return float(text.split()[0])


def parse_cpu(text: str) -> tuple[int, CpuTimes]:
    """``/proc/stat``: number of processors, times. The guests' share is in the user time already."""
    for line in text.splitlines():
        words = line.split()
        if words and words[0] == "cpu":
            times = [int(word) for word in words[1:9]]
            return len(_CPU_LINE.findall(text)), CpuTimes(sum(times), times[3], times[4])
    raise ValueError("no line 'cpu'")


def cpu_share(before: CpuTimes, now: CpuTimes) -> CpuShare | None:
    """Of the time between; None without any."""
    total = now.total - before.total
    if total <= 0:
        return None
    # The kernel's idle and iowait counters may step back.
    iowait = max(0, now.iowait - before.iowait)
    idle = max(0, now.idle - before.idle)
    return CpuShare(max(0.0, 1 - (idle + iowait) / total), min(1.0, iowait / total))


def parse_meminfo(text: str) -> dict[str, int]:
    """``/proc/meminfo`` in bytes."""
    values: dict[str, int] = {}
    for line in text.splitlines():
        key, _, rest = line.partition(":")
        words = rest.split()
        if words and words[0].isdecimal():
            values[key] = int(words[0]) * (1024 if words[1:] == ["kB"] else 1)
    return values


def parse_memory(text: str, shrinkable: int = 0) -> Memory:
    """``/proc/meminfo``; used is what is not available. ``shrinkable``: a cache that it counts as used."""
    values = parse_meminfo(text)
    total, available = values["MemTotal"], min(values["MemTotal"], values["MemAvailable"] + shrinkable)
    swap = Space(values["SwapTotal"], values["SwapTotal"] - values["SwapFree"])
    return Memory(Space(total, max(0, total - available)), available, swap)


def parse_net_dev(text: str) -> dict[str, Traffic]:
    """``/proc/net/dev``: by interface."""
    rows = (line.partition(":") for line in text.splitlines() if ":" in line)
    counters = ((name.strip(), rest.split()) for name, _, rest in rows)
    return {name: Traffic(int(words[0]), int(words[8])) for name, words in counters if len(words) > 8}


def parse_traffic(text: str) -> Traffic:
    """``/proc/net/dev``: all network cards together.

    Bridges, bonds, VLANs and guests' devices would count the same traffic again.
    """
    cards = [traffic for name, traffic in parse_net_dev(text).items() if PHYSICAL.fullmatch(name)]
    return Traffic(sum(card.received for card in cards), sum(card.sent for card in cards))


def parse_pressure(text: str) -> Pressure:
    """One of ``/proc/pressure/``."""
    found = {kind: float(value) for kind, value in _PRESSURE.findall(text)}
    return Pressure(some=found.get("some"), full=found.get("full"))


def parse_shrinkable_arc(text: str) -> int:
    """``/proc/spl/kstat/zfs/arcstats``: the part of ZFS's cache that it gives back under pressure."""
    values = _arc_values(text)
    return max(0, values.get("size", 0) - values.get("c_min", 0))


def parse_arc_limit(text: str) -> int:
    """``/proc/spl/kstat/zfs/arcstats``: the size to which ZFS's cache may grow."""
    return _arc_values(text).get("c_max", 0)


def _arc_values(text: str) -> dict[str, int]:
    rows = (line.split() for line in text.splitlines())
    return {words[0]: int(words[2]) for words in rows if len(words) == 3 and words[2].isdecimal()}


def parse_arc(text: str) -> int:
    """``/proc/spl/kstat/zfs/arcstats``."""
    for line in text.splitlines():
        words = line.split()
        if len(words) == 3 and words[0] == "size":
            return int(words[2])
    raise ValueError("no line 'size'")


def node_value(usage: NodeUsage, now: int, *, old: bool = False) -> bytes:
    """What the cluster is told of the node; ``old``: in the format before 9.0."""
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
    """By the names of the columns; a kind of value takes those that it has."""
    found: dict[str, object] = {}
    for kind, shares in pressure.items():
        found |= {f"pressure{kind}some": shares.some, f"pressure{kind}full": shares.full}
    return found
