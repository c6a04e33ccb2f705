"""The simulated guests. Every job ends at once; guests of type ``fa`` fail as the digits of their ID say."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from typing import Final

from quorate.config.availability.ha_state import ExitCode
from quorate.ha.engine.effects import EffectError, FinishedJob, Job
from quorate.ha.engine.view import GuestLoad

REMOVABLE_LOCKS: Final = frozenset(
    {
        "backup",
        "mounted",
        "migrate",
        "clone",
        "rollback",
        "snapshot",
        "snapshot-delete",
        "suspending",
        "suspended",
    }
)
"""The config locks that a recovery removes."""

_START_FAILURES, _MOVE_FAILURES, _NEVER_STOPS, _ONLY_ON_NODE = 1, 2, 3, 5
"""Positions of digits in the ID of an ``fa`` guest."""

Record = Callable[[tuple[object, ...]], None]


class Guests:
    """Where each guest's config is, where the guest runs, and its size."""

    def __init__(self, owners: Mapping[str, str], load: Mapping[str, GuestLoad]) -> None:
        self.owners = dict(owners)
        self.load = dict(load)
        self.running: set[tuple[str, str]] = set()
        """Pairs of SID and node, so that a guest that runs twice would show."""
        self.locks: dict[str, str] = {}
        self._attempts: Counter[tuple[str, int]] = Counter()

    def power_off(self, node: str) -> None:
        self.running = {(sid, where) for sid, where in self.running if where != node}

    def take_over(self, sid: str, source: str, target: str) -> str | None:
        """Move a config away from a fenced node. Returns the lock that was removed."""
        if self.owners.get(sid) != source:
            raise EffectError(f"the config of '{sid}' is not on node '{source}'")
        self.owners[sid] = target
        return self.locks.pop(sid) if self.locks.get(sid) in REMOVABLE_LOCKS else None

    def run(self, job: Job, node: str, record: Record) -> FinishedJob:
        """Carry out a job on a node, and record the attempt if there was something to do."""
        sid, running = job.sid, (job.sid, node) in self.running
        if self.owners.get(sid) != node:
            return FinishedJob(job, ExitCode.WRONG_NODE, "the guest is not on this node")
        if job.state == "started":
            if running:
                return FinishedJob(job, ExitCode.SUCCESS)
            if (problem := self._problem(sid, node, _START_FAILURES)) is None:
                self.running.add((sid, node))
            record(("start", sid, _word(problem)))
        elif job.state in ("request_stop", "stopped"):
            if not running:
                return FinishedJob(job, ExitCode.SUCCESS)
            if (problem := self._problem(sid, node, _NEVER_STOPS)) is None:
                self.running.remove((sid, node))
            record(("stop", sid, _word(problem), job.timeout))
        elif job.target is None:
            return FinishedJob(job, ExitCode.BAD_PARAMETER, "the order has no target node")
        elif job.target == node:
            return FinishedJob(job, ExitCode.SUCCESS)
        elif running and job.state == "request_start_balance":
            return FinishedJob(job, ExitCode.IGNORED)
        else:
            if (problem := self._problem(sid, node, _MOVE_FAILURES)) is None:
                self.running.discard((sid, node))
                self.owners[sid] = job.target
            migrates = job.state == "migrate" and not (running and sid.startswith("ct:"))
            record(("move", sid, "migrate" if migrates else "relocate", job.target, _word(problem)))
        return FinishedJob(job, ExitCode.SUCCESS if problem is None else ExitCode.FAILED, problem)

    def _problem(self, sid: str, node: str, position: int) -> str | None:
        """Count an attempt, and return why it fails."""
        if sid in self.locks:
            return f"the guest is locked ({self.locks[sid]})"
        if position == _NEVER_STOPS:
            return "simulated failure" if _digit(sid, position) else None
        only_on = _digit(sid, _ONLY_ON_NODE)
        if not only_on or node == f"node{only_on}":
            self._attempts[sid, position] += 1
            if self._attempts[sid, position] <= _digit(sid, position):
                return "simulated failure"
        del self._attempts[sid, position]
        return None


def _digit(sid: str, position: int) -> int:
    digit = sid[3 + position : 4 + position] if sid.startswith("fa:") else ""
    return int(digit) if digit.isdecimal() else 0


def _word(problem: str | None) -> str:
    return "ok" if problem is None else "failed"
