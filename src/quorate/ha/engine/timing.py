"""The timers that both daemons share, and the schedule of their regular rounds. All in seconds."""

from __future__ import annotations

from typing import Final

ROUND_INTERVAL: Final = 10.0
RENEW_INTERVAL: Final = 4.0
"""Of locks and watchdogs. After a 30 s outage, more than 20 s of the watchdog's 60 s remain to recover."""
POLL_INTERVAL: Final = 1.0
"""While waiting for something that changes no file, such as the expiry of a lock."""
IDLE_INTERVAL: Final = 5.0
LOCK_LIFETIME: Final = 120.0
"""Enforced by pmxcfs; the engine only uses it to estimate waits."""
EARLY: Final = 0.05
"""A timer that is this close counts as due, so that rounding never causes a round of its own."""


class Cadence:
    """Tells regular rounds from the extra ones that a changed input causes."""

    def __init__(self, event_driven: bool) -> None:
        self._event_driven = event_driven
        self._due: float | None = None

    def begin_round(self, now: float) -> bool:
        """Return whether the round at ``now`` is a regular one."""
        if self._event_driven and self._due is not None and now < self._due - EARLY:
            return False
        self._due = now + ROUND_INTERVAL
        return True

    def remaining(self, now: float) -> float:
        """Return the time until the next regular round."""
        return 0.0 if self._due is None else self._due - now
