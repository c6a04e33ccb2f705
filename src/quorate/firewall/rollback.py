"""Decides whether a change of the host's rules has cut off cluster members (decision 118). Pure.

A member may also leave for other reasons, and rules that are rolled back by mistake leave the node more open
than its files say. So they stay rolled back only if loading them cost members twice, and removing them
brought the members back twice.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final

from quorate.base.dataclass import dataclass

RECOVERY_SECONDS: Final = 30.0
"""If the members do not return within this time, the rules were not the cause."""
SETTLE_SECONDS: Final = 10.0
"""Between their return and the second attempt, so that HA renews its locks and feeds its watchdog."""
ATTEMPTS: Final = 2


class Step(Enum):
    WAIT = auto()
    ROLL_BACK = auto()
    RETRY = auto()
    """Load the new rules again, and keep watching."""
    KEEP = auto()
    """The new rules are harmless. Ends the watch."""
    REJECT = auto()
    """The previous rules stay until the files change. Ends the watch."""


@dataclass(slots=True)
class Watch:
    """``window``: seconds within which Corosync would report a loss. ``since``: of the present phase."""

    window: float
    since: float
    attempt: int = 1
    is_rolled_back: bool = False
    returned: float | None = None

    def step(self, now: float, *, is_complete: bool) -> Step:
        """``is_complete``: all members from before the change are online."""
        if not self.is_rolled_back:
            if is_complete:
                return Step.KEEP if now - self.since >= self.window else Step.WAIT
            self.is_rolled_back, self.since, self.returned = True, now, None
            return Step.ROLL_BACK
        if not is_complete:
            self.returned = None
            return Step.KEEP if now - self.since >= RECOVERY_SECONDS + self.window else Step.WAIT
        if self.attempt == ATTEMPTS:
            return Step.REJECT
        self.returned = now if self.returned is None else self.returned
        if now - self.returned < SETTLE_SECONDS:
            return Step.WAIT
        self.attempt, self.is_rolled_back, self.since = self.attempt + 1, False, now
        return Step.RETRY
