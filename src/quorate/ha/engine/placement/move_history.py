"""An LRM's count of the moves that failed in a row. A master of Proxmox VE records none of them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from quorate.config.availability.ha_state import ExitCode, FailedMoves, JobResult
from quorate.ha.engine.placement.assignments import Assignments

MAX_RETRY_WINDOW: Final = 660.0
"""Seconds; a minute more than our master's longest pause between two attempts."""


def retry_window(interval: float) -> float:
    """Return the seconds without a new attempt after which a master has given up.

    ``interval`` is the time between the last two failures. Our master's pauses grow by up to 2.5 times.
    """
    return min(3 * interval + 30, MAX_RETRY_WINDOW)


class _LastFailure(NamedTuple):
    uid: str
    time: float
    window: float


class MoveHistory:
    def __init__(self) -> None:
        self.failed: dict[str, FailedMoves] = {}
        self._last: dict[str, _LastFailure] = {}

    def update(self, assignments: Assignments, results: Mapping[str, JobResult], now: float) -> None:
        """Count new failures, and forget the guests that have left or are no longer ordered to."""
        for sid, known in list(self._last.items()):
            is_over = sid not in assignments.outgoing and now - known.time > known.window
            if is_over or sid not in assignments.local:
                del self._last[sid], self.failed[sid]
        for sid in sorted(assignments.outgoing):
            service, last = assignments.local[sid], self._last.get(sid)
            result = results.get(service.uid)
            if result is None or result.exit_code not in (ExitCode.FAILED, ExitCode.CRASHED):
                continue
            if last is None or last.uid != service.uid:
                count = self.failed[sid].count + 1 if last else 1
                self.failed[sid] = FailedMoves(count=count, target=service.target, message=result.message)
                window = retry_window(now - last.time) if last else MAX_RETRY_WINDOW
                self._last[sid] = _LastFailure(service.uid, now, window)
