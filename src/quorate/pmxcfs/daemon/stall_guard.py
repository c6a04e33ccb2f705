"""Exit when the event loop hangs, so that Corosync removes this member and the cluster continues (W2).

An unresponsive group member would block writes on all nodes. The service manager restarts the daemon.
"""

from __future__ import annotations

import faulthandler
import logging
import os
import sys
import threading
from collections.abc import Callable
from typing import Final

from quorate.pmxcfs.base.loop import Loop

LIMIT: Final = 60.0
"""Time limit of one round. The longest legitimate task, adopting a 128 MiB tree, takes a few seconds."""

PERIOD: Final = 5.0
EXIT_CODE: Final = 70


class Watchdog:
    def __init__(
        self,
        loop: Loop,
        log: logging.Logger,
        *,
        limit: float = LIMIT,
        period: float = PERIOD,
        end: Callable[[int], None] = os._exit,
    ) -> None:
        self._loop = loop
        self._log = log
        self._limit = limit
        self._period = period
        self._end = end
        self._stopped = threading.Event()

    def start(self) -> None:
        threading.Thread(target=self._run, name="watchdog", daemon=True).start()

    def stop(self) -> None:
        self._stopped.set()

    def stuck(self) -> bool:
        """Whether the present round takes too long."""
        return self._loop.busy and self._loop.clock() - self._loop.beat > self._limit

    def _run(self) -> None:
        seen: float | None = None
        while not self._stopped.wait(self._period):
            before, seen = seen, self._loop.beat if self.stuck() else None
            # Require the same round twice: a process that was just resumed briefly appears stuck.
            if seen is not None and seen == before:
                self._log.critical(
                    "one round takes longer than %.0f s; ending, so that the cluster goes on without us",
                    self._limit,
                )
                if sys.__stderr__ is not None:
                    faulthandler.dump_traceback(sys.__stderr__)
                self._end(EXIT_CODE)
                return
