"""The interface between the scheduler and a kind of job."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol


class Spawner(Protocol):
    """The scheduler's child processes, by a name that the kind chooses."""

    def spawn(self, name: str, work: Callable[[], object]) -> bool:
        """Run ``work`` in a forked child; return False if one of this name is still running.

        When the scheduler stops, the child's process group gets SIGTERM, which raises `TaskInterrupted` in
        ``work``, and later SIGKILL.
        """

    def is_running(self, name: str) -> bool: ...


class Planner(Protocol):
    def poll(self, now: float, children: Spawner) -> float | None:
        """Start what is due, and return the UNIX time at which to be called again, if any.

        Also called when one of the kind's files changes, when a child exits, and every full minute. It runs
        in the daemon's only thread: do anything slow in a child. Not called without quorum. `CfsError` and
        `OSError` are logged once, and the call is repeated later.
        """
