"""A virtual clock, and processes that sleep on it."""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Callable, Generator

Sleeps = Generator[float, None, object]
"""A process's code: it yields the seconds that it sleeps."""


class Clock:
    def __init__(self) -> None:
        self.now = 0.0
        self._queue: list[tuple[float, int, Callable[[], object]]] = []
        self._order = itertools.count()

    def after(self, seconds: float, action: Callable[[], object]) -> None:
        heapq.heappush(self._queue, (self.now + seconds, next(self._order), action))

    def run_until(self, end: float) -> None:
        while self._queue and self._queue[0][0] <= end:
            self.now, _, action = heapq.heappop(self._queue)
            action()
        self.now = max(self.now, end)


class Process:
    """Runs a generator. It can be killed or paused wherever the generator yields."""

    def __init__(self, clock: Clock, code: Sleeps) -> None:
        self.alive = True
        self.paused_until = 0.0
        self._clock = clock
        self._code = code
        self._due = 0.0
        self._timer = 0
        self._sleep(0.0)

    def kill(self) -> None:
        self.alive = False

    def pause(self, seconds: float) -> None:
        self.paused_until = max(self.paused_until, self._clock.now + seconds)

    def wake(self, seconds: float) -> None:
        """End the current sleep after at most ``seconds``."""
        if self._clock.now + seconds < self._due:
            self._sleep(seconds)

    def _sleep(self, seconds: float) -> None:
        self._timer = timer = self._timer + 1
        self._due = self._clock.now + seconds
        self._clock.after(seconds, lambda: timer == self._timer and self._continue())

    def _continue(self) -> None:
        if not self.alive:
            return
        if self.paused_until > self._clock.now + 1e-6:
            self._sleep(self.paused_until - self._clock.now)
            return
        try:
            self._sleep(next(self._code))
        except StopIteration:
            self.alive = False
