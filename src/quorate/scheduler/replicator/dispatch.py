"""Decides which due jobs start next. No I/O.

Jobs with the same target and storages form a *lane*, since they hang together. Only tasks that have just
started count against the slots, which protect the CPU. A task that takes longer is limited by its lane.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable
from typing import Final, Literal, NamedTuple

from quorate.base.dataclass import dataclass

SLOW_AFTER: Final = 2.0
"""Seconds after which a task gives its slot to the next one."""
CHECK_SECONDS: Final = 30.0
"""After this, the jobs of an unfinished check get runs."""
PER_LANE: Final = {"check": 1, "run": 8, "copy": 4, "tidy": 1}
MAX_TASKS: Final = 40
GUEST_PAUSE: Final = 0.25
"""Between two runs of a guest, so that a migration or snapshot gets its lock."""

Kind = Literal["check", "run", "copy", "tidy"]
"""``check``: confirm the unchanged guests. ``copy``: a run for a job that has no replica yet."""


class Lane(NamedTuple):
    target: str = ""
    storages: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Due:
    job: str
    guest: int
    lane: Lane
    deadline: tuple[float, ...]
    has_replica: bool = True
    may_be_unchanged: bool = False
    retry: float = 1.0
    """Seconds until the next attempt if the guest is busy."""

    @property
    def kind(self) -> Kind:
        return "run" if self.has_replica else "copy"


@dataclass(frozen=True, slots=True, eq=False)
class Task:
    kind: Kind
    lane: Lane
    jobs: tuple[Due, ...]
    started: float


class Dispatcher:
    """All times are monotonic seconds."""

    def __init__(self, slots: int) -> None:
        self.running: list[Task] = []
        self._slots = slots
        self._waiting: dict[str, Due] = {}
        self._changed: set[str] = set()
        """The waiting jobs that a check has not confirmed."""
        self._paused: dict[int, float] = {}
        """By guest: until when."""
        self._needs_tidying = False

    @property
    def is_idle(self) -> bool:
        return not (self.running or self._waiting or self._needs_tidying)

    def set_due(self, jobs: Iterable[Due], *, tidy: bool = False) -> None:
        """Replace the waiting jobs."""
        busy = {each.job for task in self.running if task.kind != "check" for each in task.jobs}
        self._waiting = {each.job: each for each in jobs if each.job not in busy}
        self._changed &= self._waiting.keys()
        self._needs_tidying = tidy

    def start(self, now: float) -> list[Task]:
        """Return the tasks to start now; they count as running until `finish`."""
        before = len(self.running)
        self._paused = {guest: until for guest, until in self._paused.items() if until > now}
        if self._needs_tidying and self._add("tidy", Lane(), (), now):
            self._needs_tidying = False
        slow = Counter((task.kind, task.lane) for task in self.running if now - task.started >= SLOW_AFTER)
        checks = {task.lane: task for task in self.running if task.kind == "check"}
        unchecked: dict[Lane, list[Due]] = {}
        runs = []
        # A lane with several slow tasks may hang, and its overdue jobs would take every slot
        for due in sorted(
            self._waiting.values(), key=lambda due: (slow[due.kind, due.lane] > 1, due.deadline)
        ):
            is_stuck = due.lane in checks and now - checks[due.lane].started >= CHECK_SECONDS
            if due.may_be_unchanged and due.job not in self._changed and not is_stuck:
                unchecked.setdefault(due.lane, []).append(due)
            else:
                runs.append(due)
        for lane, jobs in unchecked.items():
            self._add("check", lane, tuple(jobs), now)
        busy = {each.guest for task in self.running if task.kind != "check" for each in task.jobs}
        for due in runs:
            is_free = due.guest not in busy and due.guest not in self._paused
            if is_free and self._add(due.kind, due.lane, (due,), now):
                busy.add(due.guest)
                del self._waiting[due.job]
                self._changed.discard(due.job)
        return self.running[before:]

    def finish(self, task: Task, now: float, done: Collection[str]) -> None:
        """``done``: the jobs that a check has confirmed, or whose run was made, with any result."""
        self.running.remove(task)
        for due in task.jobs:
            if task.kind != "check":
                self._paused[due.guest] = now + (GUEST_PAUSE if due.job in done else due.retry)
            elif due.job in done:
                self._waiting.pop(due.job, None)
            elif due.job in self._waiting:
                self._changed.add(due.job)

    def next_change(self, now: float) -> float:
        """Return when `start` may have further tasks, unless one finishes earlier."""
        times = [task.started + limit for task in self.running for limit in (SLOW_AFTER, CHECK_SECONDS)]
        later = [time for time in (*times, *self._paused.values()) if time > now]
        return min(later) if later and self._waiting else float("inf")

    def _add(self, kind: Kind, lane: Lane, jobs: tuple[Due, ...], now: float) -> bool:
        """Checks have slots of their own, so that a queue of runs does not age the idle guests' replicas."""
        fresh = Counter(task.kind == "check" for task in self.running if now - task.started < SLOW_AFTER)
        in_lane = sum((task.kind, task.lane) == (kind, lane) for task in self.running)
        if (
            fresh[kind == "check"] >= self._slots
            or in_lane >= PER_LANE[kind]
            or len(self.running) >= MAX_TASKS
        ):
            return False
        self.running.append(Task(kind, lane, jobs, now))
        return True
