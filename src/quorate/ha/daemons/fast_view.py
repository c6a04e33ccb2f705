"""Reads what a daemon needs to know for fast failover."""

from __future__ import annotations

import time
from collections.abc import Collection
from typing import Final

from quorate.cfs import conf_report
from quorate.cfs.ha_timers import current_timers, read_pause, read_settings
from quorate.config.availability.ha_timers import PAUSED
from quorate.ha.engine.view import FastView
from quorate.ha.fencing.votes import why_no_failover
from quorate.ha.stall_time import exchange_seconds, read_stall_time
from quorate.ha.watchdog.state import read_status
from quorate.node.host import Host

STALL_REFRESH_SECONDS: Final = 30.0
"""Corosync's timeouts are read after every reload, and this often for changes by ``corosync-cmapctl``."""


class FastViewReader:
    def __init__(self, host: Host) -> None:
        self._host = host
        self._cfs = host.cfs
        self._stall: float | None = None
        self._stall_due = 0.0
        self._report: conf_report.Report | None = None

    def read(self, nodes: Collection[str]) -> FastView | None:
        """Return None if fast failover was never configured. Raises CfsError."""
        if (settings := read_settings(self._cfs)) is None:
            return None
        timers = current_timers(self._cfs, nodes)
        if not settings.enabled:
            return FastView(settings=settings, timers=timers)
        self._read_corosync()
        return FastView(settings=settings, timers=timers, stall=self._stall, blocker=self._blocker(nodes))

    def _read_corosync(self) -> None:
        report = conf_report.Report.from_json(self._cfs.status_get(conf_report.KEY) or b"")
        if report != self._report:
            self._report, self._stall_due = report, 0.0
        now = time.monotonic()
        if now >= self._stall_due and (stall := read_stall_time()) is not None:
            self._stall, self._stall_due = stall + exchange_seconds(self._cfs), now + STALL_REFRESH_SECONDS

    def _blocker(self, nodes: Collection[str]) -> str | None:
        status = read_status(self._host.settings)
        if status is not None and status.error is None and status.limits is None:
            return "its running watchdog-mux is of an older release; reboot the node"
        if (pause := read_pause(self._cfs, nodes)) is not None:
            return f"{PAUSED} {pause}"
        if self._report is not None and self._report.needed:
            return f"{PAUSED} a change of corosync.conf"
        return why_no_failover(self._host)
