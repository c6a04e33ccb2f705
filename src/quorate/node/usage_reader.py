"""Reads this node's usage from /proc and the root file system. Unavailable values are None."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import TypeVar

from quorate.base.settings import Settings
from quorate.node import usage as node_usage
from quorate.node.usage import CpuTimes, NodeUsage, Space

MAX_TEXT = 1 << 20
"""Maximum bytes read from one /proc file; /proc/stat of a large host has about 100 kB."""

T = TypeVar("T")


class HostReader:
    """Samples the node's usage. Keeps the last CPU times, to compute CPU usage since the previous sample."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._times: CpuTimes | None = None

    def read(self) -> NodeUsage:
        cpu = self._parse("/proc/stat", node_usage.parse_cpu)
        share = None
        if cpu is not None:
            share = node_usage.cpu_share(self._times, cpu[1]) if self._times is not None else None
            self._times = cpu[1]
        pressures = {
            kind: found
            for kind in ("cpu", "io", "memory")
            if (found := self._parse(f"/proc/pressure/{kind}", node_usage.parse_pressure)) is not None
        }
        shrinkable = self._parse(node_usage.ARC_FILE, node_usage.parse_shrinkable_arc, missing=0) or 0
        return NodeUsage(
            uptime=self._parse("/proc/uptime", node_usage.parse_uptime),
            load=self._parse("/proc/loadavg", node_usage.parse_load),
            processors=None if cpu is None else cpu[0],
            cpu=share,
            memory=self._parse("/proc/meminfo", lambda text: node_usage.parse_memory(text, shrinkable)),
            root=self._root(),
            traffic=self._parse("/proc/net/dev", node_usage.parse_traffic),
            arc=self._parse(node_usage.ARC_FILE, node_usage.parse_arc, missing=0),
            pressure=pressures,
        )

    def _root(self) -> Space | None:
        try:
            status = os.statvfs(self._settings.root)
        except OSError:
            return None
        total = status.f_blocks * status.f_frsize
        return Space(total, total - status.f_bfree * status.f_frsize)

    def _parse(self, path: str, parse: Callable[[str], T], *, missing: T | None = None) -> T | None:
        """Parse a file. Return ``missing`` if it does not exist, and None if it is unreadable or invalid."""
        try:
            with self._settings.at(path).open(encoding="ascii", errors="replace") as file:
                return parse(file.read(MAX_TEXT))
        except FileNotFoundError:
            return missing
        except (OSError, ValueError, IndexError, KeyError):
            return None
