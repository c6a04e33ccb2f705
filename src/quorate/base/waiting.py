"""Polls a condition with a timeout."""

from __future__ import annotations

from collections.abc import Callable

from quorate.base.clock import Clock


def wait_until(
    condition: Callable[[], object], timeout: float, interval: float, clock: Clock | None = None
) -> bool:
    """Return whether the condition becomes true within ``timeout`` seconds.

    It is checked before the first sleep and after the last one, so a stalled caller still sees a success.
    """
    clock = clock or Clock()
    deadline = clock.monotonic() + timeout
    while not condition():
        if clock.monotonic() >= deadline:
            return False
        clock.sleep(interval)
    return True
