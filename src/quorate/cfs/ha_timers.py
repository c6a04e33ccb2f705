"""Reads the files of fast failover. Everything here raises CfsError."""

from __future__ import annotations

import time
from collections.abc import Iterable

from quorate.cfs.client import Cfs
from quorate.config.availability import ha_timers
from quorate.config.availability.ha_timers import FastSettings, LockTimers


def read_settings(cfs: Cfs) -> FastSettings | None:
    """Return the settings, or None if fast failover was never configured."""
    data = cfs.read_fresh(ha_timers.SETTINGS_FILE)
    return None if data is None else ha_timers.parse_settings(data)


def read_timers(cfs: Cfs, lock: str) -> LockTimers | None:
    """Return what was last published for a lock, possibly by an earlier holder."""
    return ha_timers.parse_timers(cfs.read_fresh(ha_timers.timers_file(lock)) or b"")


def read_pause(cfs: Cfs, nodes: Iterable[str]) -> str | None:
    """Describe the planned work for which one of these nodes has paused fast failover, if any."""
    for node in sorted(nodes):
        for reason in _read_pauses(cfs, node):
            return f"{reason} on node '{node}'"
    return None


def _read_pauses(cfs: Cfs, node: str) -> dict[str, int]:
    return ha_timers.parse_pauses(cfs.read_fresh(ha_timers.pauses_file(node)) or b"{}", time.time())
