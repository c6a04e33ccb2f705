"""Runs a call that may hang in a thread, such as to the mount, Corosync, a share or another node."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Final, Generic, TypeVar

from quorate.base.errors import QuorateError

T = TypeVar("T", covariant=True)

HANGS: Final = "no answer in time"


class Look(Generic[T]):
    """A call that starts immediately in a daemon thread. If it hangs, the thread is abandoned."""

    def __init__(self, look: Callable[[], T]) -> None:
        self._look = look
        self._result: T | None = None
        self.failure: str = HANGS
        """Why there is no result; empty if there is one."""
        self._outcome: tuple[T | None, str] | None = None
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def result(self, until: float) -> T | None:
        """Wait for the result until the monotonic time ``until``. None on failure: see `failure`."""
        self._thread.join(max(0.0, until - time.monotonic()))
        # `failure` and `hangs` change only here, so that a late completion cannot contradict the result
        if self._outcome is not None:
            self._result, self.failure = self._outcome
        return self._result

    @property
    def hangs(self) -> bool:
        return self.failure == HANGS

    def _run(self) -> None:
        try:
            self._outcome = self._look(), ""
        except (QuorateError, OSError, ValueError) as err:
            self._outcome = None, str(err) or type(err).__name__
