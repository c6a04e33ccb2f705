"""The event loop of the daemon: one selector, timers, and calls handed over from other threads.

Each round polls once, serves ready descriptors by rank, runs queued callbacks, and finishes with the flush
hooks (database, kernel notifications). The loop does not know what the descriptors are for.
"""

from __future__ import annotations

import contextlib
import heapq
import os
import select
import time
from collections import deque
from collections.abc import Callable
from itertools import count
from typing import Final

from quorate.base.compiler_marks import mypyc_attr
from quorate.pmxcfs.base.signals import call_signal_handlers

Callback = Callable[[], object]

RANK_QUORUM: Final = 0
RANK_CMAP: Final = 1
RANK_GROUP: Final = 2
RANK_IPC: Final = 3
RANK_FUSE: Final = 4
"""Order in which ready descriptors are served: quorum before group messages (W6)."""

MAX_IDLE: Final = 5.0
"""Longest sleep in seconds, so that the watchdog sees an idle loop alive."""

MAX_TIMEOUTS: Final = 4
"""After so many busy polls in a row that ended without an event, the loop mostly sleeps."""
TRY_EVERY: Final = 16
"""Busy-poll on every Nth occasion anyway: the network may have become faster."""
CROWDED: Final = 0.005
"""Seconds without busy polling after CPU contention was detected: the check costs as much as a message."""
MAX_LOOKS: Final = 1_000
"""Iterations per busy poll, a few microseconds each: a limit independent of the clock."""

MAX_SOON: Final = 10_000
"""Queued callbacks run per round; the rest wait for the next, so that descriptors are not starved."""


class Timer:
    """One future call. ``cancel`` may be called at any time, also after it ran."""

    __slots__ = ("callback", "when")

    def __init__(self, when: float, callback: Callback) -> None:
        self.when = when
        self.callback: Callback | None = callback

    def cancel(self) -> None:
        self.callback = None


@mypyc_attr(allow_interpreted_subclasses=True)
class Loop:
    """Single-threaded; only ``call_soon_threadsafe`` and ``stop`` may be called from other threads."""

    def __init__(
        self, clock: Callable[[], float] = time.monotonic, spare: Callable[[], bool] = lambda: False
    ) -> None:
        """``spare``: returns whether no process is waiting for a CPU, so that busy polling is harmless."""
        self.clock = clock
        self._spare = spare
        self.beat: float = clock()
        """Start of the present round (or of the sleep before it); the watchdog reads it."""
        self.busy = False
        """Whether a round is being worked on (as opposed to waiting for events)."""
        self._epoll = select.epoll()
        self._sources: dict[int, tuple[int, Callback]] = {}
        self._timers: list[tuple[float, int, Timer]] = []
        self._order = count()
        self._soon: deque[Callback] = deque()
        self._flush: list[Callback] = []
        self._busy_poll_until = 0.0
        self._recent_timeouts = 0
        self._crowded_until = 0.0
        self._stopped = False
        self._woken = False
        """A wake-up is already on its way, so another one is unnecessary."""
        self._wake = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self._epoll.register(self._wake, select.EPOLLIN)

    def add_reader(self, fd: int, callback: Callback, rank: int) -> None:
        """Call ``callback`` in every round in which ``fd`` is readable (level-triggered)."""
        self._epoll.register(fd, select.EPOLLIN)
        self._sources[fd] = (rank, callback)

    def remove_reader(self, fd: int) -> None:
        """Forget ``fd``; to be called before it is closed. Unknown descriptors are ignored."""
        if self._sources.pop(fd, None) is not None:
            with contextlib.suppress(OSError):  # closed behind our back: the kernel forgot it already
                self._epoll.unregister(fd)

    def call_later(self, delay: float, callback: Callback) -> Timer:
        """Call once, ``delay`` seconds from now."""
        timer = Timer(self.clock() + delay, callback)
        heapq.heappush(self._timers, (timer.when, next(self._order), timer))
        return timer

    def call_every(self, period: float, callback: Callback) -> None:
        """Call every ``period`` seconds, for as long as the loop lives; missed periods are not made up."""

        def run() -> None:
            self.call_later(period, run)
            callback()

        self.call_later(period, run)

    def call_soon(self, callback: Callback) -> None:
        """Call in this round (before the flush) or, from outside a round, in the next one."""
        self._soon.append(callback)

    def call_soon_threadsafe(self, callback: Callback) -> None:
        """As ``call_soon``, from any thread; wakes the loop."""
        self._soon.append(callback)
        self._wake_up()

    def busy_poll(self, seconds: float) -> None:
        """Poll without sleeping for up to ``seconds`` (well below a millisecond) while a CPU is spare.

        Use when an event is imminent: a wake-up takes tens of microseconds (decision 52).
        """
        now = self.clock()
        if now >= self._crowded_until:
            self._busy_poll_until = now + seconds

    def busy_poll_done(self) -> None:
        """Stop busy polling because the expected event has arrived."""
        if self._busy_poll_until:
            self._recent_timeouts = 0
            self._busy_poll_until = 0.0

    def at_end_of_round(self, callback: Callback) -> None:
        """Call at the end of every round that did something."""
        self._flush.append(callback)

    def stop(self) -> None:
        """Leave ``run`` after the present round. Safe in signal handlers and other threads."""
        self._stopped = True
        self._wake_up()

    def run(self) -> None:
        """Serve until ``stop``."""
        while not self._stopped:
            self.run_once()
            call_signal_handlers()

    def run_once(self, timeout: float = MAX_IDLE) -> None:
        """One round, waiting at most ``timeout`` seconds for something to do."""
        self.busy = False
        ready = self._look() if self._busy_poll_until and not self._soon else None
        if not ready:
            ready = self._epoll.poll(self._patience(timeout))
        self.beat = now = self.clock()
        self.busy = True
        if ready:
            self._serve(ready)
        if self._timers and self._timers[0][0] <= now:
            self._run_timers(now)
        if self._soon:
            self._run_soon()
        for callback in self._flush:
            callback()
        self.busy = False

    def close(self) -> None:
        """Close the loop's file descriptors."""
        self._epoll.close()
        os.close(self._wake)

    def _look(self) -> list[tuple[int, int]] | None:
        """Busy-poll until a descriptor is ready, another process needs the CPU, or the deadline passes."""
        until = self._busy_poll_until
        if self._recent_timeouts >= MAX_TIMEOUTS and self._recent_timeouts % TRY_EVERY:
            self._recent_timeouts += 1
            self._busy_poll_until = 0.0
            return None
        poll, clock, spare = self._epoll.poll, self.clock, self._spare
        for _ in range(MAX_LOOKS):
            ready = poll(0)  # before the clock: the time may have gone by with other work
            if ready:
                return ready
            if not spare():
                self._busy_poll_until = 0.0
                self._crowded_until = clock() + CROWDED
                return None
            if clock() >= until:
                break
        self._busy_poll_until = 0.0
        self._recent_timeouts += 1
        return None

    def _patience(self, timeout: float) -> float:
        if self._soon:
            return 0.0
        timers = self._timers
        while timers and timers[0][2].callback is None:
            heapq.heappop(timers)
        if not timers:
            return timeout
        wait = timers[0][0] - self.clock()
        if wait >= timeout:
            return timeout
        return wait if wait > 0.0 else 0.0

    def _serve(self, ready: list[tuple[int, int]]) -> None:
        if len(ready) == 1 and ready[0][0] != self._wake:
            source = self._sources.get(ready[0][0])
            if source is not None:
                source[1]()
            return
        calls: list[tuple[int, int]] = []
        for fd, _events in ready:
            if fd == self._wake:
                with contextlib.suppress(BlockingIOError):
                    os.eventfd_read(self._wake)
                self._woken = False  # reset before running callbacks, so later ones wake the loop
                continue
            source = self._sources.get(fd)
            if source is not None:
                calls.append((source[0], fd))
        calls.sort()
        for _rank, fd in calls:
            source = self._sources.get(fd)  # an earlier callback may have removed it
            if source is not None:
                source[1]()

    def _run_timers(self, now: float) -> None:
        while self._timers and self._timers[0][0] <= now:
            callback = heapq.heappop(self._timers)[2].callback
            if callback is not None:
                callback()

    def _run_soon(self) -> None:
        for _ in range(MAX_SOON):
            if not self._soon:
                return
            self._soon.popleft()()

    def _wake_up(self) -> None:
        if self._woken:
            return
        self._woken = True
        with contextlib.suppress(BlockingIOError, OSError):  # full: awake already; closed: nobody to wake
            os.eventfd_write(self._wake, 1)
