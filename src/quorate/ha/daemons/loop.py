"""The main loop of both daemons: a round when the engine asks for one, or when an input changes."""

from __future__ import annotations

import contextlib
import logging
import os
import select
import signal
import time
from collections.abc import Iterable
from typing import Final, Protocol

from quorate.cfs.client import Cfs, CfsError
from quorate.ha.engine.effects import RoundResult

_log = logging.getLogger(__name__)

POLL_SECONDS: Final = 0.2
"""A migration passes through four polls before it begins."""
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


def run_loop(daemon: Daemon) -> None:
    """Run rounds until the engine exits. SIGTERM and SIGINT ask it to."""
    signals = _Signals()
    is_stopping = False
    while True:
        if signals.is_stop_requested and not is_stopping:
            is_stopping = True
            daemon.request_stop()
        inputs = daemon.poll(time.monotonic())
        started, cpu = time.monotonic(), time.process_time()
        result = daemon.round(started)
        if result.exited:
            return
        ended = time.monotonic()
        if ended - started > SLOW_ROUND_SECONDS:
            _log.warning("loop took too long (%.0f seconds)", ended - started)
        due = started + result.wait
        rested = ended + min(MAX_REST_SECONDS, REST_FACTOR * (time.process_time() - cpu))
        while (now := time.monotonic()) < due and signals.is_stop_requested == is_stopping:
            signals.sleep(min(POLL_SECONDS, due - now))
            now = time.monotonic()
            if daemon.poll(now) != inputs and now >= rested:
                break


def file_versions(cfs: Cfs, paths: Iterable[str]) -> object:
    """Return a value that changes with quorum, membership and any of these files or directories."""
    try:
        changes = cfs.changes()
    except CfsError:
        return None
    # pmxcfs counts the changes of some files only. The others are replaced, which gives them a new inode.
    versions = [changes.paths[path] if path in changes.paths else _stat(cfs, path) for path in paths]
    return changes.starttime, changes.clinfo, cfs.quorate(), versions


def _stat(cfs: Cfs, path: str) -> tuple[int, float] | None:
    try:
        status = (cfs.root / path).stat()
    except OSError:
        return None
    return status.st_ino, status.st_mtime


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

    def sleep(self, seconds: float) -> None:
        select.select([self._reader], [], [], seconds)
        with contextlib.suppress(BlockingIOError):
            os.read(self._reader, 4096)

    def _record_stop(self, *_: object) -> None:
        self.is_stop_requested = True
