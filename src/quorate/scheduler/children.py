"""The scheduler's child processes: at most one per name, each in its own process group."""

from __future__ import annotations

import logging
import os
import signal
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from types import FrameType
from typing import Final, NoReturn

from quorate.base.process.fork import fork_child

_log = logging.getLogger(__name__)

STOP_TIMEOUT: Final = 75.0
"""Seconds between SIGTERM and SIGKILL: a replication run has to clean up on another node."""
_POLL_INTERVAL: Final = 0.05
_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)


class Children:
    """Implements `kinds.Spawner`."""

    def __init__(self) -> None:
        self._pids: dict[str, int] = {}

    def spawn(self, name: str, work: Callable[[], object]) -> bool:
        if name in self._pids:
            return False
        sys.stdout.flush()
        sys.stderr.flush()
        # Blocked until the child has its own handlers
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
        try:
            pid = fork_child(lambda: _run_child(name, work))
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        with suppress(OSError):  # the child does the same, whichever comes first
            os.setpgid(pid, pid)
        self._pids[name] = pid
        return True

    def is_running(self, name: str) -> bool:
        return name in self._pids

    def reap(self) -> bool:
        """Forget the children that have exited; return whether there were any."""
        count = len(self._pids)
        for name, pid in list(self._pids.items()):
            exited, status = os.waitpid(pid, os.WNOHANG)
            if exited:
                del self._pids[name]
                if os.WIFSIGNALED(status):
                    _log.warning("%s was killed by signal %d", name, os.WTERMSIG(status))
        return len(self._pids) < count

    def stop(self, timeout: float = STOP_TIMEOUT) -> None:
        """Send SIGTERM to all children, and SIGKILL to those that outlast the timeout."""
        self._signal(signal.SIGTERM)
        deadline = time.monotonic() + timeout
        while self._pids and time.monotonic() < deadline:
            time.sleep(_POLL_INTERVAL)
            self.reap()
        self._signal(signal.SIGKILL)

    def _signal(self, number: int) -> None:
        for pid in self._pids.values():
            with suppress(ProcessLookupError):
                os.killpg(pid, number)


def _run_child(name: str, work: Callable[[], object]) -> NoReturn:
    status = 1
    try:
        from quorate.tasks import TaskInterrupted  # loaded by then; an idle scheduler does not need it

        def interrupt(_number: int, _frame: FrameType | None) -> None:
            raise TaskInterrupted("received interrupt")

        os.setpgid(0, 0)
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        for number in _SIGNALS:
            signal.signal(number, interrupt)
        # The lock on the PID file must not outlive a killed scheduler
        os.closerange(3, min(os.sysconf("SC_OPEN_MAX"), 65536))
        with suppress(TaskInterrupted):
            signal.pthread_sigmask(signal.SIG_SETMASK, ())
            work()
        status = 0
    except BaseException:  # noqa: BLE001 - this process has no caller that could report it
        _log.exception("%s failed", name)
    finally:
        with suppress(OSError):
            sys.stdout.flush()
            sys.stderr.flush()
        os._exit(status)
