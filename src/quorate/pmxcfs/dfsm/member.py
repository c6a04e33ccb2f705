"""A member of the group: its variables, its modes, its own messages (core 6.1, 6.2).

What messages do is in ``handlers``, what the adapter calls in ``machine``. Both use this; it knows neither.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Sequence

from quorate.base.compiler_marks import mypyc_attr
from quorate.corosync.address import Address
from quorate.pmxcfs.base import wire
from quorate.pmxcfs.base.wire import MessageType
from quorate.pmxcfs.dfsm.application import Application
from quorate.pmxcfs.dfsm.copies import Voters
from quorate.pmxcfs.dfsm.deadlines import Deadlines
from quorate.pmxcfs.dfsm.effects import (
    Clock,
    CopiesAwaited,
    Effect,
    LeaveGroup,
    Level,
    Log,
    Mode,
    ModeChanged,
    Outlived,
    Rejoin,
    Reload,
    Reply,
    Send,
)
from quorate.pmxcfs.dfsm.queues import Queues
from quorate.pmxcfs.dfsm.requests import Request, Requests
from quorate.pmxcfs.dfsm.round import Round
from quorate.pmxcfs.dfsm.verification import Verification

REJOIN_SECONDS = 5.0
"""Delay between joins (core 6.8). Doubles after each failure, up to the maximum, so that a node that cannot
adopt the group's state does not keep disrupting it."""

MAX_REJOIN_SECONDS = 30.0

STABLE_SECONDS = 60.0
"""Time in sync after which the failure count is reset."""

RELOAD_SECONDS = 5.0
"""Delay before the first reload after the error flag is set; doubles on each failure (W19)."""

MAX_RELOAD_SECONDS = 300.0

MAX_FAILURES = 10
"""Cap on consecutive failures: both delays are at their maximum by then, and 2.0 ** 1024 overflows."""

SETTLE_SECONDS = 5.0
"""How long a member holds its messages back for nodes that quorum counts and the group does not list.

After a start, a rejoin or the return of quorum, those nodes may have a newer state, and new messages would
make this node's version overtake theirs (W24). Then it writes if the present copies suffice."""

READ_ONLY_SECONDS = 15.0
"""If they do not suffice, callers wait this long for a daemon that is only slow to start or to rejoin. Then
the node is read-only."""


@mypyc_attr(allow_interpreted_subclasses=True)
class Member:
    """State and mode transitions. Effects accumulate in ``out`` until the event is handled."""

    def __init__(
        self,
        app: Application,
        *,
        nodeid: int,
        pid: int,
        protocol_version: int,
        has_updates: bool,
        verifies: bool,
        checks_quorum: bool,
    ) -> None:
        self.app = app
        self.own = Address(nodeid, pid)
        self.protocol_version = protocol_version
        self.has_updates = has_updates
        self.verifies = verifies
        self.checks_quorum = checks_quorum
        self.mode = Mode.START
        self.members: tuple[Address, ...] = ()
        self.quorate = False
        self.quorum_nodes: frozenset[int] | None = None
        self.expected_nodes: int | None = None
        self.voters: Voters | None = None
        self.awaited: frozenset[int] = frozenset()
        """Live Corosync members without whose copies this node is read-only."""
        self.outlived: frozenset[int] = frozenset()
        """Nodes that left the group before this one."""

        self.joined = False
        """``cpg_join`` was called and no leave completed since."""
        self.leaving = False
        """The configuration without this node is awaited."""
        self.stopped = False
        self.settled = not has_updates
        self.out: list[Effect] = []

        self.requests = Requests()
        self.round = Round()
        self.queues = Queues()
        self.deadlines = Deadlines()
        self.verification = Verification()

        self._settling_since: float | None = None  # in sync after joining, or back to quorum
        self._started = False  # it has settled once
        self._mark: object = None
        self._failures = 0

    @property
    def synced(self) -> bool:
        """Data is up to date and messages are applied as they arrive."""
        return self.mode is Mode.SYNCED

    @property
    def lowest(self) -> bool:
        """This node starts synchronisations and serves expired locks (not the same as the data leader)."""
        return bool(self.members) and self.members[0].nodeid == self.own.nodeid

    @property
    def may_return(self) -> bool:
        """Whether this node is in the group or on its way back, so that a message can wait for that."""
        if self.stopped or self.mode in (Mode.VERSION_ERROR, Mode.ERROR):
            return False
        return self.joined or self.mode is Mode.LEAVE

    def take_effects(self) -> list[Effect]:
        """Return and clear the effects of the current event, in order."""
        effects, self.out = self.out, []
        return effects

    def log(self, level: Level, text: str) -> None:
        """One line for the log."""
        self.out.append(Log(level, text))

    # Quorum

    def quorum(self, quorate: bool, clock: Clock, nodes: frozenset[int] | None, expected: int | None) -> None:
        """Handle a quorum notification."""
        if self.quorate and not quorate:
            self._await(frozenset())
            self.record_outlived(frozenset())
        regained = quorate and not self.quorate
        self.quorate = quorate
        self.quorum_nodes = nodes
        if expected is not None:
            self.expected_nodes = expected
        if regained:
            self.unsettle(clock.mono if self.synced else None)

    # Copies of the data

    def unsettle(self, since: float | None) -> None:
        """Others may have changed the data without this node. ``since`` None: wait from the next sync on."""
        if self.has_updates:
            self.settled = False
            self._settling_since = since

    def settle(self) -> None:
        """Take the state of the present members as the newest."""
        self.settled = self._started = True
        self._await(frozenset())

    def check_copies(self, clock: Clock) -> None:
        """Settle, or become read-only; once settled, note which nodes have left."""
        voters = self.voters
        if self.mode is not Mode.SYNCED or not self.quorate or not self.has_updates:
            return
        if self._settles(clock) and voters is not None and voters.tie_breaker:
            self.record_outlived(voters.absent({member.nodeid for member in self.members}))

    def record_outlived(self, nodes: frozenset[int]) -> None:
        if nodes != self.outlived:
            self.outlived = nodes
            self.out.append(Outlived(nodes))

    @property
    def replicated(self) -> bool:
        """Whether enough daemons have this node's state that killing them cannot make the others drop it."""
        copies = {member.nodeid for member in self.round.synced}
        missing = (self.quorum_nodes or frozenset()) - copies
        return self.synced and self.settled and not self._voters().can_be_overtaken(copies, missing)

    def _settles(self, clock: Clock) -> bool:
        """Return whether held messages can be dealt with: sent, or refused for lack of quorum."""
        if self.settled or self._settling_since is None or not self.quorate:
            return True
        copies = {member.nodeid for member in self.members if member not in self.round.left_out}
        missing = (self.quorum_nodes or frozenset()) - copies
        voters = self._voters()
        waited = READ_ONLY_SECONDS if self.awaited else clock.mono - self._settling_since
        at_once = not missing or (self._started and voters.majority(copies))
        if at_once or (waited >= SETTLE_SECONDS and voters.suffice(copies, missing, self.outlived)):
            self.settle()
        elif waited >= READ_ONLY_SECONDS:
            self._await(missing)
            self.refuse_held(errno.EACCES)
        return self.settled

    def _voters(self) -> Voters:
        """Return the configured votes; until they are known, each node has one."""
        if self.voters is not None:
            return self.voters
        known = {*(self.quorum_nodes or ()), *(member.nodeid for member in self.members)}
        unknown = range(len(known) - (self.expected_nodes or 0), 0)
        return Voters(dict.fromkeys((*known, *unknown), 1))

    def _await(self, nodes: frozenset[int]) -> None:
        if nodes != self.awaited:
            self.awaited = nodes
            self.out.append(CopiesAwaited(nodes))

    # Own messages

    def submit_async(self, subtype: int, payload: Sequence[bytes], clock: Clock) -> None:
        """Send a message without expecting a reply."""
        if (self.checks_quorum and not self.quorate) or self.awaited:
            return
        if self.requests.hold(subtype, payload, None, clock.mono) is None:
            self.log(Level.WARNING, f"too many messages wait; one of type {subtype} is dropped")
        self.send_held(clock)

    def send_held(self, clock: Clock) -> None:
        """Number and send held messages in order, only while synced (W7) and quorate (W6)."""
        requests = self.requests
        while requests.held and self.mode is Mode.SYNCED and requests.sendable and self._settles(clock):
            request = requests.take()
            if self.checks_quorum and not self.quorate:
                self.reply(request, -errno.EACCES)
                continue
            requests.number(request, clock.wall)
            self.send(request, clock)

    def send(self, request: Request, clock: Clock) -> None:
        """Multicast a request that has its number."""
        count = request.count
        header = wire.pack_normal(request.subtype, self.protocol_version, clock.wall, count)
        self.out.append(Send((header, *request.payload), MessageType.NORMAL, count))

    def send_state_message(self, message_type: MessageType, payload: Sequence[bytes], clock: Clock) -> None:
        """Multicast a message of the present round."""
        header = wire.StateHeader(message_type, self.protocol_version, clock.wall, self.round.epoch).pack()
        self.out.append(Send((header, *payload), message_type))

    def reply(self, request: Request, result: int) -> None:
        """Reply to the request's caller, if it is still waiting."""
        if request.token is not None:
            self.out.append(Reply(request.token, result))
            request.token = None

    def refuse_held(self, error: int = errno.EBUSY) -> None:
        """Fail all held requests, because they cannot be sent soon."""
        waiting = []
        while self.requests.held:
            waiting.append(self.requests.take())
        for request in waiting:
            self.reply(request, -error)

    def refuse_outdated(self, outdated: Callable[[int, Sequence[bytes]], bool]) -> None:
        """Fail held requests with ESTALE if adopting the leader's state replaced their target."""
        for request in self.requests.withdraw(outdated):
            self.reply(request, -errno.ESTALE)

    def doubt(self, request: Request) -> None:
        """Mark a request as unresolved: peers may have applied it without this node's knowledge."""
        self.requests.doubt(request)
        if self._mark is None:
            self._mark = self.app.mark()

    def cut_off(self) -> None:
        """From here on own messages may be applied by others without this node learning of it (W5)."""
        self.requests.cut_off()
        if self.requests.unresolved and self._mark is None:
            self._mark = self.app.mark()

    def resolve(self) -> None:
        """After resynchronising, reply to the requests that were in flight at the disconnection (W5)."""
        unresolved, applied = self.requests.take_unresolved(), self.requests.take_applied()
        if unresolved:
            mark, self._mark = self._mark, None
            results = self.app.resolve([*unresolved, *applied], mark, self.own.nodeid)
            for request, result in zip(unresolved, results, strict=False):  # the others have their answer
                self.reply(request, -errno.EBUSY if result is None else result)

    # Modes

    def enter(self, mode: Mode, clock: Clock) -> None:
        """Switch to ``mode``."""
        if mode is not self.mode:
            self.out.append(ModeChanged(self.mode, mode))
            self.mode = mode
            self.deadlines.entered(clock.mono)
            if mode is Mode.SYNCED:
                self.requests.recent_timeout = False
            if mode is Mode.SYNCED and self._settling_since is None:
                self._settling_since = clock.mono

    def leave(self, clock: Clock, why: str, *, failure: bool = True) -> None:
        """Leave the group and come back (core 6.1, 6.8)."""
        if self.mode.outside:
            return
        self.log(Level.WARNING, f"leaving the group: {why}")
        if failure:
            self._failed_life(clock)
        self._go_outside(Mode.LEAVE, clock)

    def version_error(self, sender: Address, version: int, clock: Clock) -> None:
        """Leave for good: another member speaks a protocol that this one does not know."""
        self.log(
            Level.ERROR,
            f"node {sender.nodeid} uses protocol version {version}, this node {self.protocol_version}: "
            "upgrade this node and restart it",
        )
        self._go_outside(Mode.VERSION_ERROR, clock)
        self.out.extend(Reply(token, -errno.EBUSY) for token in self.requests.abandon())

    def break_down(self, clock: Clock, why: str) -> None:
        """Handle the error flag (core 1.17): leave the group and schedule recovery (W19)."""
        self._failed_life(clock)
        delay = min(RELOAD_SECONDS * 2.0 ** (self._failures - 1), MAX_RELOAD_SECONDS)
        self.log(Level.ERROR, f"{why}; leaving the group, reloading the database in {delay:.0f} s")
        self._go_outside(Mode.ERROR, clock)
        self.refuse_held()
        self.out.append(Reload(delay))

    def gone(self, clock: Clock) -> None:
        """Handle this node's removal from the group."""
        self.joined = self.leaving = False
        self.forget_members()
        if self.mode is Mode.LEAVE and not self.stopped:
            self.rejoin(clock)

    def rejoin(self, clock: Clock) -> None:
        """Schedule a rejoin with exponential backoff."""
        interval = min(REJOIN_SECONDS * 2.0 ** max(self._failures - 1, 0), MAX_REJOIN_SECONDS)
        self.out.append(Rejoin(max(1.0, interval - (clock.mono - self.deadlines.joined_at))))

    def forget_members(self) -> None:
        """Reset the membership and round state."""
        self.members = ()
        self.round.begin()
        self.round.state_sent = False
        self.queues.parted = False

    def _go_outside(self, mode: Mode, clock: Clock) -> None:
        self.cut_off()
        self.enter(mode, clock)
        self.round.free()
        self.queues.clear()
        if self.joined and not self.leaving:
            self.leaving = True
            self.out.append(LeaveGroup())

    def _failed_life(self, clock: Clock) -> None:
        if self.synced and clock.mono - self.deadlines.entered_at >= STABLE_SECONDS:
            self._failures = 0
        self._failures = min(self._failures + 1, MAX_FAILURES)

    # Timeout actions

    def start_round(self, clock: Clock) -> None:
        """The lowest node is silent: start the exchange of states in its place; originals obey that too."""
        self.log(Level.WARNING, "nobody starts the synchronisation; starting it in the lowest node's place")
        self.send_state_message(MessageType.SYNC_START, (), clock)

    def complete_without(self, missing: Sequence[Address], clock: Clock) -> None:
        """Ask all to go on without ``missing``; takes effect on delivery, at one point of the total order."""
        names = ", ".join(f"{member.nodeid}/{member.pid}" for member in missing)
        self.log(Level.WARNING, f"member {names} does not send its state; going on without it")
        self.send_state_message(MessageType.UPDATE_COMPLETE, (), clock)

    def reconnect(self, clock: Clock, why: str) -> None:
        """Reconnect after Corosync failed to respond in time."""
        self.log(Level.WARNING, f"{why}; reconnecting to Corosync")
        self.joined = self.leaving = False
        self.out.append(Rejoin(1.0, fresh=True))

    def request_verification(self, clock: Clock) -> None:
        """Have all data compared, if this node is the one to ask for it (core 6.7)."""
        if not (self.verifies and self.lowest and self.synced):
            return
        request_id = self.verification.next_id(clock.mono)
        if request_id is not None:
            request = wire.VerifyRequest(request_id)
            self.send_state_message(MessageType.VERIFY_REQUEST, (request.pack(),), clock)
