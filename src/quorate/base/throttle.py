"""Limits the rate of a transfer."""

from __future__ import annotations

from typing import Final

from quorate.base.clock import Clock

BURST: Final = 0.25
"""Seconds of unused rate that may be caught up on."""


class Throttle:
    """``rate``: bytes per second, 0 for no limit."""

    def __init__(self, rate: int, clock: Clock | None = None, burst: float = BURST) -> None:
        self._rate, self._burst = rate, burst
        self._clock = clock or Clock()
        self._due = self._clock.monotonic()

    def wait(self, count: int) -> None:
        """Account for ``count`` bytes, and sleep until they fit the rate."""
        if self._rate:
            now = self._clock.monotonic()
            self._due = max(self._due, now - self._burst) + count / self._rate
            self._clock.sleep(max(0.0, self._due - now))
