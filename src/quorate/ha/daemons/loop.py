"""The main loop of both daemons: a round when the engine asks for one, or when an input changes."""

from __future__ import annotations

import contextlib
import logging
import os
import select
import signal
import time
from typing import Final, Protocol

from quorate.cluster.inputs import POLL_SECONDS, Inputs
from quorate.ha.engine.effects import RoundResult

_log = logging.getLogger(__name__)

REST_FACTOR: Final = 4.0
MAX_REST_SECONDS: Final = 1.0
"""A change triggers a round only after a rest in proportion to the last round's CPU time. In a large cluster
some input changes several times a second."""
SLOW_ROUND_SECONDS: Final = 30.0
"""Half of the watchdog's timeout."""


class Daemon(Protocol):
    def round(self, now: float) -> RoundResult:
        """Run one round of the engine."""

    def request_stop(self) -> None:
        """Tell the engine that the daemon was asked to stop."""

    def poll(self, now: float) -> object:
        """Do background work, and return a value that changes whenever a round is needed."""


def run_loop(daemon: Daemon, inputs: Inputs | None = None) -> None:
    """Run rounds until the engine exits. SIGTERM and SIGINT ask it to.

    ``inputs`` are those that the daemon's `poll` reads. Without them it is polled all the time.
    """
    signals = _Signals()
    is_stopping = False
    while True:
        if signals.is_stop_requested and not is_stopping:
            is_stopping = True
            daemon.request_stop()
        seen = daemon.poll(time.monotonic())
        started, cpu = time.monotonic(), time.process_time()
        result = daemon.round(started)
        if result.exited:
            return
        ended = time.monotonic()
        if ended - started > SLOW_ROUND_SECONDS:
            _log.warning("loop took too long (%.0f seconds)", ended - started)
        due = started + result.wait
        rested = ended + min(MAX_REST_SECONDS, REST_FACTOR * (time.process_time() - cpu))
        awaited = None  # the round may have changed which files matter
        pause = POLL_SECONDS
        while (now := time.monotonic()) < due and signals.is_stop_requested == is_stopping:
            signals.sleep(min(awaited.pause if awaited else pause, due - now), awaited)
            if (now := time.monotonic()) >= due:
                break
            has_changed = daemon.poll(now) != seen
            if has_changed and now >= rested:
                break
            awaited = None if has_changed else inputs
            pause = min(POLL_SECONDS, rested - now) if has_changed else POLL_SECONDS


class _Signals:
    """Records stop requests, and ends a sleep early when one arrives or a child exits."""

    def __init__(self) -> None:
        self.is_stop_requested = False
        self._reader, writer = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        signal.set_wakeup_fd(writer, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.signal(signal.SIGHUP, lambda *_: None)  # dying of it would reset the node
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, self._record_stop)

    def sleep(self, seconds: float, inputs: Inputs | None) -> None:
        select.select([self._reader, *(inputs.sockets if inputs else ())], [], [], seconds)
        with contextlib.suppress(BlockingIOError):
            os.read(self._reader, 4096)

    def _record_stop(self, *_: object) -> None:
        self.is_stop_requested = True
