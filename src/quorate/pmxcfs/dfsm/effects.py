"""Input and output values of the replicated state machine.

The adapter (``daemon.group``) executes effects in order as calls to Corosync, the store and the kernel.
Per-message values are never modified but are not frozen: freezing costs three times their construction.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Sequence
from typing import NamedTuple

from quorate.base.dataclass import dataclass
from quorate.base.errors import QuorateError
from quorate.corosync.address import Address
from quorate.pmxcfs.base.wire import MessageType
from quorate.pmxcfs.tree.takeover import LostEntry


class Clock(NamedTuple):
    """The time of an event, read once by the adapter."""

    wall: int
    """Seconds since the epoch, goes into message headers (u32)."""
    mono: float
    """Seconds of a clock that never jumps; all deadlines use it."""


class Mode(enum.IntEnum):
    """Where a group's state machine stands (core 6.1). Values from 128 up mean: out of the group."""

    START = 0
    START_SYNC = 1
    SYNCED = 2
    UPDATE = 3
    LEAVE = 253
    VERSION_ERROR = 254
    ERROR = 255

    @property
    def outside(self) -> bool:
        """Whether the machine has left, or is leaving, the group."""
        return self >= 128


class Level(enum.Enum):
    """Severity of a log line."""

    DEBUG = "debug"
    INFO = "info"
    WARNING = "warning"
    ERROR = "error"


@dataclass(slots=True)
class Send:
    """Multicast one logical message, after all earlier ``Send`` of the same machine.

    The adapter retries "try again" by itself, within bounds (core 5.6) and without blocking. What it could
    not send it hands back with :meth:`Machine.send_failed`; it never reorders.
    """

    parts: tuple[bytes, ...]
    type: MessageType
    count: int = 0
    """The count of a normal message, 0 otherwise."""

    @property
    def data(self) -> bytes:
        """The message in one piece."""
        return b"".join(self.parts)


@dataclass(frozen=True, slots=True)
class LeaveGroup:
    """Call ``cpg_leave`` after dropping every ``Send`` that was not handed to Corosync yet.

    "Not exist" counts as success. The configuration change without this node must still be dispatched.
    """


@dataclass(frozen=True, slots=True)
class Rejoin:
    """After ``delay`` seconds: join the group (again), then call :meth:`Machine.connected`.

    ``fresh``: close the CPG handle first and reconnect, because Corosync did not answer in time.
    A later ``Rejoin`` replaces an earlier one; a later ``connected`` cancels it.
    """

    delay: float
    fresh: bool = False


@dataclass(frozen=True, slots=True)
class Reload:
    """The tree in memory can't be trusted any more (error flag, core 1.17).

    After ``delay`` seconds reload it from the database (or restart the store), give the result to the
    application, then call :meth:`Machine.reloaded`. Until then show the mount as without quorum.
    """

    delay: float


@dataclass(slots=True)
class Reply:
    """The answer to the submission with this token: a result (>= 0) or a negated errno (core 7.6)."""

    token: object
    result: int


@dataclass(frozen=True, slots=True)
class ModeChanged:
    """The machine went from one mode to another."""

    old: Mode
    new: Mode


@dataclass(frozen=True, slots=True)
class Committed:
    """A foreign state was taken over as a whole (core 4.5).

    For the configuration database ``adopted`` is the pair (old tree, new tree): store the difference in one
    transaction, drop everything the kernel has cached.
    """

    adopted: object


@dataclass(frozen=True, slots=True)
class LostEntries:
    """What this node loses by taking over a foreign state (W24); comes before its ``Committed``.

    ``diverged`` is proven when both sides used the same version number for different entries: then changes
    of this node that were accepted once are gone and the administrator must be warned. Otherwise this is
    most likely an old copy catching up. Either way write the entries to the backup directory.
    """

    entries: tuple[LostEntry, ...]
    diverged: bool


@dataclass(frozen=True, slots=True)
class Propagate:
    """Bring ``corosync.conf`` from the tree to the host (core 8.3); ``notify``: have Corosync reload it."""

    notify: bool


@dataclass(frozen=True, slots=True)
class CopiesAwaited:
    """The node is read-only until the daemons of these nodes join; if there are none, that has ended."""

    nodes: frozenset[int]


@dataclass(frozen=True, slots=True)
class Outlived:
    """Record for the next start that these nodes, and no others, left the group before this one."""

    nodes: frozenset[int]


@dataclass(frozen=True, slots=True)
class Log:
    """One line for the log."""

    level: Level
    text: str


Effect = (
    Send
    | LeaveGroup
    | Rejoin
    | Reload
    | Reply
    | ModeChanged
    | Committed
    | LostEntries
    | Propagate
    | CopiesAwaited
    | Outlived
    | Log
)


class Message(NamedTuple):
    """An application's message that is to be sent: subtype and payload parts."""

    subtype: int
    payload: Sequence[bytes]


class Outcome(enum.Enum):
    """The application's verdict on a delivered message."""

    APPLIED = "applied"
    REFUSE = "refuse"
    """Malformed or unknown: leave the group and resynchronise."""
    BROKEN = "broken"
    """The error flag is set: this node needs a reload to continue."""


@dataclass(slots=True)
class Delivery:
    """The application's answer to one delivered message."""

    result: int | None = None
    """For the caller if the message is ours; None becomes -EPERM (core 6.9)."""
    outcome: Outcome = Outcome.APPLIED
    reason: str = ""
    effects: tuple[Effect, ...] = ()
    sends: tuple[Message, ...] = ()
    """Asynchronous messages to send now."""


@dataclass(frozen=True, slots=True)
class Choice:
    """The outcome of comparing all states (core 4.3). ``leader`` None: nobody sends updates."""

    leader: Address | None
    synced: frozenset[Address]


@dataclass(frozen=True, slots=True)
class Commit:
    """What taking over a foreign state did."""

    adopted: object
    effects: tuple[Effect, ...] = ()
    """Emitted before ``Committed`` (lost entries)."""
    after: tuple[Effect, ...] = ()
    """Emitted after ``Committed`` (propagation)."""
    outdated: Callable[[int, Sequence[bytes]], bool] = lambda _subtype, _payload: False
    """Whether the target of a held local message has been replaced."""


class StateError(QuorateError):
    """A received state is malformed; the text says whose and how. Fatal for every receiver (core 4.3)."""


class TakeOverError(QuorateError):
    """A foreign state could not be taken over; the own one is unchanged. The text says why."""
