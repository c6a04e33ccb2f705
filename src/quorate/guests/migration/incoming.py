"""The target's half of a migration. No I/O: the node is injected.

It serves the source's commands. If the connection drops, it recovers according to which node owns the guest's
config; see `protocol` for the rules.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Protocol

from quorate.base.errors import raising
from quorate.guests.migration.protocol import Answer, CleanupError, MigrationError, Place


class Stage(IntEnum):
    """The migration's progress, recorded on the target's disk before each step."""

    NONE = 0
    """No record: nothing of a migration is here."""
    RECEIVING = 1
    """Incomplete: worthless without the source."""
    HELD = 2
    """Complete and paused: the config's location decides."""
    OWNED = 3
    """The guest may have run here."""


class Node(Protocol):
    """The target's own node. Everything raises MigrationError."""

    def stage(self) -> Stage:
        """Return the recorded stage."""

    def record(self, stage: Stage, *, durable: bool = True) -> None:
        """Persist the stage. The first record also lists the guest's disks that already existed here.

        Not ``durable``: after a power failure, the stage before it may be found.
        """

    def forget(self) -> None:
        """Remove the record."""

    def start(self) -> None:
        """Allocate disks, start the process paused."""

    def is_complete(self) -> bool:
        """Return whether the process exists and has received everything."""

    def place(self) -> Place | None:
        """Return the config's location; None without quorum."""

    def is_locked(self) -> bool:
        """Return whether the config has ``lock: migrate``."""

    def is_taken_over(self) -> bool:
        """Return whether the config is here without this lock.

        Then HA recovered the guest, or it was moved and unlocked by hand.
        """

    def give_back(self) -> None:
        """Move the config back to the source."""

    def cont(self) -> bool:
        """Let the guest run. False: there is no process, so it certainly did not run."""

    def unlock(self) -> None:
        """Remove ``lock: migrate``."""

    def kill(self) -> None:
        """Kill the process that the migration started, unless it was resumed; return when it is gone."""

    def check_disks(self) -> None:
        """Raise MigrationError if the config is here without its disks, as after a manual move."""

    def free_disks(self) -> None:
        """Free the guest's disks that were not here before the record."""


class Incoming:
    """Serves one migration. ``running``: with a process and memory, not files alone."""

    def __init__(self, node: Node, *, running: bool) -> None:
        self._node = node
        self._running = running

    def receive(self) -> None:
        """Prepare for the first disk. Raises MigrationError if an earlier migration is unresolved."""
        stage = self._node.stage()
        if stage is not Stage.NONE:
            raise MigrationError(f"an earlier migration to this node is not settled (stage {stage.name})")
        self._node.record(Stage.RECEIVING)

    def start(self) -> None:
        self._node.start()

    def hold(self) -> None:
        if self._node.place() is None:
            raise MigrationError("no quorum on target node")
        if self._node.stage() is not Stage.RECEIVING:
            raise MigrationError("the target has given the migration up")
        if self._running and not self._node.is_complete():
            raise MigrationError("the process on the target has ended, or has not received everything")
        # The guest waits for this. A power failure kills its process: then it must be given back anyway.
        self._node.record(Stage.HELD, durable=not self._running)

    def resume(self) -> Answer:
        """Resume the guest. A source that missed the response may repeat the request."""
        stage = self._node.stage()
        if self._node.place() is not Place.TARGET:
            return Answer.NOT_MINE
        if stage is Stage.NONE:  # already done or aborted. On our response the source frees its disks
            self._node.check_disks()
        return self._take(stage)

    def drop(self) -> None:
        """Discard the copy at the request of the source, which knows that it owns the config."""
        stage = self._node.stage()
        if stage is Stage.OWNED:
            raise MigrationError("the guest belongs to the target")
        if stage is not Stage.NONE:
            with raising(CleanupError, MigrationError):
                self._clear()

    def decide(self) -> bool:
        """Recover without the source, according to the config's location. False: retry later."""
        stage = self._node.stage()
        if stage is Stage.NONE:
            return True
        if stage is not Stage.OWNED and self._node.is_taken_over():
            self._node.kill()
            self._node.forget()
            return True
        if stage is Stage.RECEIVING:
            self._node.kill()
        place = self._node.place()
        if place is None or (place is Place.SOURCE and stage is Stage.HELD and self._node.is_locked()):
            return False  # the source may still move it, or is about to remove the lock
        if place is Place.TARGET:
            self._take(stage)
        elif stage is Stage.OWNED:
            self._node.forget()  # it has moved on since
        else:
            self._clear()
        return True

    def _take(self, stage: Stage) -> Answer:
        """Take over the guest whose config is here, unless its process died before it ever ran."""
        is_unused = stage in (Stage.RECEIVING, Stage.HELD)
        if is_unused and self._node.is_taken_over():  # the source may have run on after it sent the memory
            self._node.kill()
            self._node.check_disks()
            self._node.forget()
            return Answer.RUNNING
        if is_unused and not self._run_first_time(stage):
            self._node.record(Stage.HELD)
            self._node.give_back()
            self._clear()
            return Answer.NOT_MINE
        if stage is Stage.OWNED and self._running and self._node.is_complete():
            self._node.cont()  # we were interrupted after writing the record
        self._node.unlock()
        self._node.forget()
        return Answer.RUNNING

    def _run_first_time(self, stage: Stage) -> bool:
        """Run the guest for the first time; return False if it has certainly never run here."""
        if not (self._node.is_complete() if self._running else stage is Stage.HELD):
            return False
        self._node.record(Stage.OWNED)
        return not self._running or self._node.cont()

    def _clear(self) -> None:
        self._node.kill()
        self._node.free_disks()
        self._node.forget()
