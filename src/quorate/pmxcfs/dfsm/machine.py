"""The replicated state machine of one CPG group: events in, effects out (core 5, 6). No I/O, no clock.

The application (``dcdb``, ``status``) defines the replicated data; ``transitions`` maps mode and message to
an action. A machine consists of a ``Member`` and its message handlers, ``Synchronisation``.
"""

from __future__ import annotations

import errno
from collections.abc import Sequence

from quorate.base.compiler_marks import mypyc_attr
from quorate.corosync.address import Address
from quorate.pmxcfs.base.wire import MessageType
from quorate.pmxcfs.dfsm.application import Application
from quorate.pmxcfs.dfsm.effects import Clock, Effect, LeaveGroup, Level, Mode, Reply, Send
from quorate.pmxcfs.dfsm.handlers import Synchronisation
from quorate.pmxcfs.dfsm.member import Member


@mypyc_attr(allow_interpreted_subclasses=True)
class Machine:
    """One group's state machine. Every event returns the effects to carry out, in order.

    ``has_updates``: a leader brings the others to its state (configuration database). ``verifies``: checksums
    are compared now and then. ``checks_quorum``: nothing is sent or applied without quorum.
    """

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
        self.member = Member(
            app,
            nodeid=nodeid,
            pid=pid,
            protocol_version=protocol_version,
            has_updates=has_updates,
            verifies=verifies,
            checks_quorum=checks_quorum,
        )
        self.synchronisation = Synchronisation(self.member)

    @property
    def mode(self) -> Mode:
        return self.member.mode

    @property
    def own(self) -> Address:
        """This process in the group."""
        return self.member.own

    @property
    def members(self) -> tuple[Address, ...]:
        return self.member.members

    @property
    def synced(self) -> bool:
        """Data is up to date and messages are applied as they arrive."""
        return self.member.synced

    @property
    def awaits_own(self) -> bool:
        """Whether local messages are in flight."""
        return bool(self.member.requests.sent)

    @property
    def submitted(self) -> int:
        """How many own messages were sent so far."""
        return self.member.requests.count

    # Events

    def connected(self, clock: Clock, *, nodeid: int | None = None, pid: int | None = None) -> list[Effect]:
        """The adapter has asked Corosync to join the group; (re-)initialise (core 6.8)."""
        member = self.member
        member.own = Address(
            member.own.nodeid if nodeid is None else nodeid, member.own.pid if pid is None else pid
        )
        if member.mode in (Mode.VERSION_ERROR, Mode.ERROR) or member.stopped:
            member.out.append(LeaveGroup())  # a silent member would hold up the others
            return member.take_effects()
        member.cut_off()
        member.queues.clear()
        member.forget_members()
        member.unsettle(None)
        member.joined = True
        member.leaving = False
        member.deadlines.joined_at = clock.mono
        member.enter(Mode.START, clock)
        return member.take_effects()

    def disconnected(self, clock: Clock) -> list[Effect]:
        """The connection to Corosync is gone. The adapter reconnects by itself and calls ``connected``."""
        member = self.member
        member.cut_off()
        member.joined = member.leaving = False
        member.forget_members()
        member.app.members_changed((member.own,), clock)
        if member.mode not in (Mode.VERSION_ERROR, Mode.ERROR):
            member.enter(Mode.START, clock)
        member.refuse_held()
        return member.take_effects()

    def confchg(
        self,
        members: Sequence[tuple[int, int]],
        left: Sequence[tuple[int, int]],
        joined: Sequence[tuple[int, int]],
        clock: Clock,
    ) -> list[Effect]:
        """A configuration change was dispatched (core 6.3)."""
        table = tuple(sorted(Address(nodeid, pid) for nodeid, pid in members))
        self.member.record_outlived(self.member.outlived.difference(nodeid for nodeid, _ in members))
        self.synchronisation.configuration(table, joined, clock)
        return self.member.take_effects()

    def message(self, sender: Address, data: bytes, clock: Clock) -> list[Effect]:
        """A message was dispatched (core 6.4). Never raises, whatever the bytes."""
        member = self.member
        member.deadlines.heard(sender)
        self.synchronisation.process(sender, data, clock)
        return member.take_effects()

    def submit(
        self, subtype: int, payload: Sequence[bytes], token: object | None, clock: Clock
    ) -> list[Effect]:
        """Send an application message; ``token`` None: asynchronous, no ``Reply``.

        It is sent immediately while synced, otherwise held (W7) until the request times out. Fails with
        EACCES without quorum, and with EBUSY if it cannot be sent, too many are queued (core 7.6), or another
        request has just timed out.
        """
        member = self.member
        usual = member.mode is Mode.SYNCED and member.settled and member.joined
        if usual and (member.quorate or not member.checks_quorum):  # as below, at less cost
            request = member.requests.pass_on(subtype, payload, token, clock.mono, clock.wall)
            if request is not None:
                member.send(request, clock)
                return member.take_effects()
        refusal = 0
        if (member.checks_quorum and not member.quorate) or member.awaited:
            refusal = errno.EACCES
        elif token is not None and member.requests.recent_timeout and member.mode is not Mode.SYNCED:
            refusal = errno.EBUSY
        elif member.may_return and member.requests.hold(subtype, payload, token, clock.mono):
            member.send_held(clock)
        else:
            refusal = errno.EBUSY
        if refusal and token is not None:
            member.out.append(Reply(token, -refusal))
        elif refusal == errno.EBUSY:
            self._untold(clock)
        return member.take_effects()

    def send_failed(self, clock: Clock, failed: Sequence[Send] = ()) -> list[Effect]:
        """These messages could not be multicast and never will be. Empty: it is not known which."""
        member = self.member
        if not failed:
            member.leave(clock, "multicast failed")
        for send in failed:
            if send.type is MessageType.NORMAL:
                request = member.requests.delivered(send.count)
                if request is not None and request.token is None:
                    self._untold(clock)
                elif request is not None:
                    member.requests.recent_timeout = True
                    member.reply(request, -errno.EBUSY)
            elif send.type is MessageType.VERIFY_REQUEST:
                member.verification.not_sent()
                member.log(
                    Level.WARNING, "request for verification could not be sent; the next one is due later"
                )
            else:
                # The original only logs a lost UPDATE; but then no follower can complete its commit.
                member.leave(clock, f"multicast of {send.type.name} failed")
        return member.take_effects()

    def quorum(
        self,
        quorate: bool,
        clock: Clock,
        *,
        nodes: frozenset[int] | None = None,
        expected: int | None = None,
    ) -> list[Effect]:
        """Handle a quorum notification (core 8.1).

        ``nodes``: the listed node IDs; ``expected``: the configured node count. Both are used to assess
        unresponsive members; None if unknown.
        """
        member = self.member
        member.quorum(quorate, clock, nodes, expected)
        return member.take_effects()

    def tick(self, clock: Clock) -> list[Effect]:
        """Check timeouts; call about four times a second."""
        member = self.member
        for token in member.requests.expire(clock.mono):
            member.out.append(Reply(token, -errno.EBUSY))
        member.deadlines.check(member, clock)
        member.check_copies(clock)
        member.send_held(clock)
        return member.take_effects()

    def accept_copies(self) -> list[Effect]:
        """The administrator's override: stop waiting for missing copies."""
        member = self.member
        if member.awaited:
            member.settle()
        return member.take_effects()

    def verify(self, clock: Clock) -> list[Effect]:
        """Start a verification now if this node may (core 6.7); ``tick`` does so by itself."""
        member = self.member
        member.request_verification(clock)
        return member.take_effects()

    def reloaded(self, clock: Clock) -> list[Effect]:
        """The application has a trustworthy state again (answer to ``Reload``): come back."""
        member = self.member
        if member.mode is Mode.ERROR:
            member.enter(Mode.LEAVE, clock)
            if not (member.joined or member.leaving):
                member.rejoin(clock)
        return member.take_effects()

    def stop(self, clock: Clock) -> list[Effect]:
        """Shut down: fail all pending requests with EBUSY and leave the group."""
        member = self.member
        member.stopped = True
        member.out.extend(Reply(token, -errno.EBUSY) for token in member.requests.abandon())
        if member.joined:
            member.joined = False
            member.out.append(LeaveGroup())
        return member.take_effects()

    def _untold(self, clock: Clock) -> None:
        """Handle the loss of an asynchronous message. The original silently drops keys and log entries.

        A group without updates republishes everything on each synchronisation. In the other group, such
        messages are requests that are retried anyway.
        """
        member = self.member
        if member.mode is Mode.SYNCED and not member.has_updates:
            member.leave(clock, "a message is lost, so the whole state must be sent again")
