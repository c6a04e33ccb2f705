"""A migration's steps, and the way back from each of them. No I/O: both nodes are handed in.

Which node a guest belongs to is said by the directory of its configuration file alone. So there is one moment
of decision, the move of that file, and after it or after any failure one function puts both nodes in order:
`settle`. It looks where the file lies, and can be run again by whoever finds an interrupted migration.

    lock - copy disks - start the target, paused - mirror disks - memory - hold - MOVE THE FILE - resume
    `------------------- failed: the guest goes on here --------------------'    `- the target has it -'

Three rules keep the guest from running twice or with old memory:

- The source continues its guest only when the file has certainly not been moved.
- The target resumes only when it sees the file in its own directory, with quorum.
- Each side writes down what it is about to do before it does it (`Stage`), so that a killed process or a
  power failure leaves a record to settle from.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from enum import Enum, StrEnum
from typing import Protocol

from quorate.base.errors import QuorateError


class MigrationError(QuorateError):
    """A step failed; the text is what the user reads."""


class UnreachableError(MigrationError):
    """The target does not answer: what it does now is not known."""


class QuorumLostError(MigrationError):
    """A step failed while the node had no quorum, and can be repeated."""


class CleanupError(MigrationError):
    """The target will never run the guest, but could not remove its copy yet; it keeps trying."""


class UndecidedError(MigrationError):
    """Where the guest's file lies could not be found out in time: nothing more may be done."""


class Phase(StrEnum):
    """As people read them."""

    LOCK = "Lock the guest"
    COPY = "Copy disks"
    START = "Start the target"
    MIRROR = "Mirror disks"
    MEMORY = "Transfer memory"
    SWITCH = "Switch over"
    FINISH = "Resume and clean up"


class Place(Enum):
    """Whose directory the guest's file is in."""

    SOURCE = "source"
    TARGET = "target"
    OTHER = "another node"
    """HA recovered the guest, or its file was moved or removed by hand."""


class Answer(Enum):
    """The target's, when it is told to resume."""

    RUNNING = "running"
    """The guest is the target's now, whatever becomes of it."""
    NOT_MINE = "not mine"
    """The file does not lie in its directory, or no longer: look again. Its process may have died before the
    guest ever ran in it; then it has moved the file back."""


class Source(Protocol):
    """What happens on the guest's node. Everything raises MigrationError."""

    def lock(self) -> None:
        """Record the migration on this node's disk, then set ``lock: migrate``."""

    def copy_disks(self) -> None:
        """Copy the disks that nobody writes to."""

    def mirror_disks(self) -> None:
        """Begin to mirror the others; returns when they are equal and stay so."""

    def transfer_memory(self) -> None:
        """Returns when the target has all of memory and disks, and the guest here is paused. Records first
        what `move_file` would, since the guest has time then."""

    def shield(self) -> None:
        """From now on a request to stop is not heard: it would come too late, or disturb the way back."""

    def move_file(self) -> None:
        """Record that the file is about to be moved, unless that was done before, then move it. It may have
        been moved though this raises; see `has_not_moved`."""

    def has_not_moved(self) -> bool:
        """Whether it is certain, without asking anybody, that the file was not moved."""

    def place(self) -> Place:
        """Where the file lies, as a quorate node sees it; waits for quorum. Raises UndecidedError when the
        time that the whole decision may take is over."""

    def cancel(self) -> None:
        """Ask for the end of what is being transferred; harmless if nothing is."""

    def proceed(self) -> None:
        """Let the guest run on here if it ran before, as soon as nothing is being transferred."""

    def unlock(self) -> None:
        """Give the guest's file its old text, without the lock."""

    def leave(self, place: Place) -> None:
        """End the process here. Free the disks that were moved if the guest is on the target; if it is
        elsewhere, they may be all that it has."""

    def forget(self) -> None:
        """Remove the record: this node is in order."""


class Target(Protocol):
    """The other node, which answers from far away. Everything raises MigrationError, or UnreachableError."""

    def receive(self) -> None:
        """Get ready: record the migration there."""

    def start(self) -> None:
        """Make room for the mirrored disks, and start the guest's process paused, waiting for memory."""

    def hold(self) -> None:
        """Keep everything from now on until the place of the file is decided. Fails without quorum there."""

    def resume(self) -> Answer:
        """The file is yours: run the guest. May be called again. Raises UndecidedError when the target does
        not answer for as long as the decision may take."""

    def drop(self) -> None:
        """Kill the process and free the disks. Refused once the guest belongs to the target; raises
        CleanupError if it only cannot finish now."""


def migrate(source: Source, target: Target, *, running: bool, begin: Callable[[Phase], None]) -> None:
    """Move the guest. Raises MigrationError when it stayed, or when something is left to do."""
    try:
        begin(Phase.LOCK)
        source.lock()
        target.receive()
        begin(Phase.COPY)
        source.copy_disks()
        if running:
            begin(Phase.START)
            target.start()
            begin(Phase.MIRROR)
            source.mirror_disks()
            begin(Phase.MEMORY)
            source.transfer_memory()
        begin(Phase.SWITCH)
        source.shield()
        target.hold()
        source.move_file()
    except MigrationError:
        if settle(source, target) is not Place.TARGET:
            raise
        return  # the file was moved though its move failed
    begin(Phase.FINISH)
    place = settle(source, target)
    if place is Place.OTHER:
        raise MigrationError("the guest was recovered by HA, moved or removed during the switch-over")
    if place is Place.SOURCE:
        raise MigrationError("the target lost the guest before it ran there; it goes on here")


def settle(source: Source, target: Target) -> Place:
    """Put both nodes in order after whatever has happened; where the guest is. May be run again at any time.

    Raises UndecidedError when nobody can say yet whose the guest is: then it is paused on both nodes, and
    the records stay for the next run.
    """
    source.shield()
    place = Place.SOURCE
    if not source.has_not_moved():
        while (place := source.place()) is Place.TARGET and target.resume() is Answer.NOT_MINE:
            pass  # bounded: place() raises when the time is over
    if place is Place.SOURCE:
        with suppress(MigrationError):  # QEMU may hear nothing before the target is gone
            source.cancel()
        # The target cleans up by itself, and runs nothing that is not its own: the guest need not wait.
        with suppress(UnreachableError, CleanupError):
            target.drop()
        source.proceed()
        source.unlock()
    else:
        source.leave(place)
    source.forget()
    return place
