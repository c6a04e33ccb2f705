"""Waiting for states, never for seconds: at high load a step of 50 ms can take five seconds."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

from lab.errors import LabError

T = TypeVar("T")
PERIOD = 0.1
"""Seconds between two looks, at least: short beside what is waited for."""
LONGEST_PERIOD = 0.5
"""And at most, however long a look takes."""


class WaitTimeoutError(LabError):
    """A state that was waited for did not come in time."""


def wait_for(
    look: Callable[[], T],
    *,
    timeout: float,
    what: str,
    period: float = PERIOD,
    seen: Callable[[], object] | None = None,
    progress: Callable[[], object] | None = None,
    slowness: int = 1,
) -> T:
    """Call ``look`` until it returns something true, and return that.

    Between two looks it waits as long as one takes: else many that wait keep the machine busy by looking.
    ``timeout`` is the limit in seconds, ``what`` completes "waited for ..." in the error, ``seen`` fetches
    what the error should show besides (a status, a log). The limit starts again whenever the result of
    ``progress`` changes. ``slowness`` (a node's) multiplies the limit and the longest pause.
    Raises WaitTimeoutError.
    """
    timeout *= slowness
    deadline = time.monotonic() + timeout
    reached = progress() if progress else None
    while True:
        begun = time.monotonic()
        result = look()
        if result:
            return result
        now = time.monotonic()
        if progress and (current := progress()) != reached:
            reached, deadline = current, now + timeout
        if now >= deadline:
            break
        time.sleep(max(period, min(now - begun, LONGEST_PERIOD * slowness)))
    shown = f" Seen instead:\n{seen()}" if seen else f" Last seen: {result!r}"
    raise WaitTimeoutError(f"Timed out after {timeout:g} s waiting for {what}.{shown}")
