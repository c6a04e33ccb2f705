"""The table of job kinds, and the interface that each implements.

A kind's module is imported only once one of its files has content, so an idle scheduler stays small.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, Protocol

from quorate.base.settings import Settings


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


@dataclass(frozen=True, slots=True)
class JobKind:
    name: str
    files: tuple[str, ...]
    """Below /etc/pve."""
    load: Callable[[Settings, float], Planner]
    """Takes the time at which the scheduler started."""


def _replication(settings: Settings, _started: float) -> Planner:
    from quorate.scheduler.replication import ReplicationPlanner

    return ReplicationPlanner(settings)


def _load_backups(settings: Settings, started: float) -> Planner:
    from quorate.scheduler.backups import load

    return load(settings, started)


KINDS: Final[tuple[JobKind, ...]] = (
    JobKind("backup", ("jobs.cfg",), _load_backups),
    JobKind("replication", ("replication.cfg",), _replication),
)
