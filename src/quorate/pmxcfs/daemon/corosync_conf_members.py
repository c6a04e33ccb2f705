"""Cluster access for the corosync.conf thread; every call goes through the daemon's event loop."""

from __future__ import annotations

import queue
from collections.abc import Callable
from typing import Final

from quorate.cfs.conf_report import KEY, Report
from quorate.corosync.conf_changes import mark_of
from quorate.pmxcfs.base.loop import Loop
from quorate.pmxcfs.base.wire import FsMessage, FsOp
from quorate.pmxcfs.daemon.corosync_conf_writer import View
from quorate.pmxcfs.dfsm.effects import Message
from quorate.pmxcfs.mount.submitter import Submitter
from quorate.pmxcfs.status.status import Status
from quorate.pmxcfs.tree.paths import CLUSTER_CONFIG

ANSWER_SECONDS: Final = 5.0
"""The loop answers within milliseconds, or is stuck."""


class Members:
    """Implements `corosync_conf_writer.Cluster`."""

    def __init__(
        self,
        loop: Loop,
        status: Status,
        submitter: Submitter,
        *,
        is_running: Callable[[], bool],
        is_quorate: Callable[[], bool],
        present: Callable[[], bytes | None],
        broadcast: Callable[[Message], None],
        short_timers: Callable[[], frozenset[str]] = frozenset,
    ) -> None:
        """``present``: the cluster's text now. ``broadcast``: to the status group."""
        self._loop = loop
        self._status = status
        self._submitter = submitter
        self._is_running, self._is_quorate = is_running, is_quorate
        self._present, self._broadcast = present, broadcast
        self._short_timers = short_timers

    def view(self) -> View | None:
        answers: queue.SimpleQueue[View] = queue.SimpleQueue()
        self._loop.call_soon_threadsafe(lambda: answers.put(self._view()))
        try:
            return answers.get(timeout=ANSWER_SECONDS)
        except queue.Empty:
            return None

    def _view(self) -> View:
        info = self._status.info
        if info is None or not self._is_running():
            return View()
        told = self._status.told_by_members(KEY.encode())
        reports = {name: Report.from_json(value) for name, value in told.items() if value}
        return View(
            running=info.version,
            quorate=self._is_quorate(),
            online=frozenset(told),
            reports={name: report for name, report in reports.items() if report is not None},
            short_timers=not self._short_timers().isdisjoint(told),
        )

    def tell(self, report: Report) -> None:
        self._loop.call_soon_threadsafe(lambda: self._tell(report))

    def _tell(self, report: Report) -> None:
        _, message = self._status.set_value(KEY.encode(), report.to_json())
        if message is not None:
            self._broadcast(message)

    def publish(self, text: bytes, instead: str) -> None:
        self._loop.call_soon_threadsafe(lambda: self._publish(text, instead))

    def _publish(self, text: bytes, instead: str) -> None:
        if mark_of(self._present() or b"") == instead and not self._submitter.refusal():
            message = FsMessage(FsOp.WRITE, CLUSTER_CONFIG, data=text, truncate=True)
            self._submitter.submit(message, lambda result: None)
