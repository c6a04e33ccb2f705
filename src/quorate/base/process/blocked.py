"""Notices processes that execute nothing, because they are stopped or hang in the kernel.

Every wait of a job has a timeout, but a process in that state cannot act on one.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Final

_BLOCKED: Final = ("D", "T", "t")
"""Uninterruptible sleep, stopped by a signal, and stopped by a debugger."""


def blocked_at(pid: int) -> str | None:
    """Return a value that changes whenever a process's main thread runs; None unless that is blocked."""
    try:
        lines = Path(f"/proc/{pid}/status").read_text(errors="replace").splitlines()
    except OSError:
        return None
    values = {key: value.strip() for key, _, value in (line.partition(":") for line in lines)}
    if not values.get("State", "").startswith(_BLOCKED):
        return None
    return f"{values.get('voluntary_ctxt_switches')} {values.get('nonvoluntary_ctxt_switches')}"


class BlockedProcesses:
    """Compares successive samples of some processes."""

    def __init__(self, timeout: float) -> None:
        self._timeout = timeout
        self._since: dict[tuple[int, str], float] = {}

    def expired(self, pids: Iterable[int], now: float) -> list[int]:
        """Return those that have not run for the timeout; each only once. ``now``: monotonic."""
        samples = [(pid, mark) for pid in {*pids} if (mark := blocked_at(pid)) is not None]
        self._since = {sample: self._since.get(sample, now) for sample in samples}
        expired = [sample for sample, since in self._since.items() if now - since >= self._timeout]
        self._since |= dict.fromkeys(expired, float("inf"))
        return [pid for pid, _ in expired]
