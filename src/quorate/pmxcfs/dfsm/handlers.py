"""What each message and configuration does, and the order in which queued ones are applied (core 6.3-6.7).

Which message does what in which mode is data, in ``transitions``.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Sequence

from quorate.base.compiler_marks import mypyc_attr
from quorate.corosync.address import Address
from quorate.pmxcfs.base import wire
from quorate.pmxcfs.base.wire import NORMAL_HEADER_SIZE, STATE_HEADER_SIZE, MessageType
from quorate.pmxcfs.dfsm.effects import (
    Clock,
    Committed,
    Level,
    Mode,
    Outcome,
    Send,
    StateError,
    TakeOverError,
)
from quorate.pmxcfs.dfsm.member import Member
from quorate.pmxcfs.dfsm.transitions import Action, action_for


@mypyc_attr(allow_interpreted_subclasses=True)
class Synchronisation:
    """Handlers of what Corosync delivers to ``member``."""

    def __init__(self, member: Member) -> None:
        self.member = member
        self._handlers: dict[Action, Callable[[Address, bytes, Clock], None]] = {
            Action.DELIVER: self._deliver,
            Action.QUEUE: self._enqueue,
            Action.KEEP: self._keep,
            Action.ANSWER: self._answer,
            Action.STORE: self._store,
            Action.COMPLETE_WITHOUT: self._complete_without,
            Action.COLLECT: self._collect,
            Action.TAKE_OVER: self._take_over,
            Action.FINISH: self._finish,
            Action.CHECKSUM: self._take_checksum,
            Action.COMPARE: self._compare,
        }

    def configuration(
        self, table: tuple[Address, ...], joined: Sequence[tuple[int, int]], clock: Clock
    ) -> None:
        """The group has these members now (core 6.3)."""
        member = self.member
        member.round.configured(member.own, clock.wall)
        member.deadlines.configured(clock.mono)
        member.verification.reset()
        listed = member.own in table
        if member.mode.outside:
            member.queues.late.clear()
            if not listed:
                member.gone(clock)
            return
        self._note_parting(table, joined)
        self._doubt_late()
        member.members = table
        member.round.begin()
        member.deadlines.forget_absent(table)
        if not listed:
            if member.mode is not Mode.START:
                member.leave(clock, "a configuration of the group does not list this node any more")
                member.gone(clock)
            return
        if len(table) > 1:
            self._resend_queue(joined)
            member.enter(Mode.START_SYNC, clock)
            if member.lowest:
                member.send_state_message(MessageType.SYNC_START, (), clock)
        else:
            member.round.synced.add(member.own)
            self._become_synced(clock)
        member.app.members_changed(member.members, clock)

    # Messages

    def process(self, sender: Address, data: bytes, clock: Clock) -> None:
        member = self.member
        if member.mode is Mode.SYNCED and member.members:
            fields = wire.normal_fields(data, member.protocol_version)
            if fields is not None:  # nearly all messages; the same checks as below, at less cost
                self._apply(sender, fields, data, clock)
                return
        if member.mode.outside:
            member.round.free()
            return
        if not member.members:
            member.leave(clock, "message before the first configuration")
            return
        try:
            header = wire.Header.unpack(data)
        except wire.WireError as error:
            member.leave(clock, f"message from {sender.nodeid}: {error}")
            return
        if header.protocol_version != member.protocol_version:
            if header.protocol_version > member.protocol_version:
                member.version_error(sender, header.protocol_version, clock)
            return
        if header.type != MessageType.NORMAL:
            try:
                epoch = wire.StateHeader.unpack(data).epoch
            except wire.WireError as error:
                member.leave(clock, f"message from {sender.nodeid}: {error}")
                return
            if header.type != MessageType.SYNC_START and epoch != member.round.epoch:
                return
        action = action_for(member.mode, header.type)
        if action is Action.LEAVE or (action is Action.IGNORE_LATE and sender not in member.round.left_out):
            member.leave(
                clock,
                f"message of type {header.type} from {sender.nodeid} can't come in mode {member.mode.name}",
            )
        elif action not in (Action.IGNORE, Action.IGNORE_LATE):
            self._handlers[action](sender, data, clock)

    def _deliver(self, sender: Address, data: bytes, clock: Clock) -> None:
        member = self.member
        fields = wire.normal_fields(data, member.protocol_version)
        if fields is None:
            member.leave(clock, f"message from {sender.nodeid}: {len(data)} bytes are no application message")
        else:
            self._apply(sender, fields, data, clock)

    def _apply(self, sender: Address, fields: tuple[int, int, int], data: bytes, clock: Clock) -> None:
        member = self.member
        subtype, time, count = fields
        own = sender == member.own
        request = None
        if own:
            request = member.requests.delivered(count)
            member.requests.recent_timeout = False
        if member.checks_quorum and not member.quorate:
            if request is not None:
                member.reply(request, -errno.EPERM)
                member.doubt(request)
            member.leave(clock, "a message was delivered without quorum", failure=False)
            return
        if member.awaited and not own:  # a member that may write has this state and already builds on it
            member.settle()
        delivery = member.app.deliver(
            sender, subtype, time, data[NORMAL_HEADER_SIZE:], clock, own=own, lowest=member.lowest
        )
        if delivery.effects:
            member.out.extend(delivery.effects)
        if request is not None:
            member.reply(request, -errno.EPERM if delivery.result is None else delivery.result)
            if member.requests.unresolved and delivery.result is not None and delivery.result >= 0:
                member.requests.applied.append(request)
        if delivery.outcome is Outcome.REFUSE:
            member.leave(clock, f"message from {sender.nodeid} refused: {delivery.reason}")
        elif delivery.outcome is Outcome.BROKEN:
            if request is not None:
                member.doubt(request)
            member.break_down(clock, delivery.reason)
        else:
            for answer, payload in delivery.sends:
                member.submit_async(answer, payload, clock)
            if own and member.requests.held:
                member.send_held(clock)

    def _enqueue(self, sender: Address, data: bytes, clock: Clock) -> None:
        member = self.member
        header = self._queueable(sender, data, clock)
        if header is not None:
            member.queues.insert(header.count, sender, data)

    def _keep(self, sender: Address, data: bytes, clock: Clock) -> None:
        member = self.member
        # The original keeps only synced senders' messages in this order; the synced members, however, have
        # already applied all of them as they came, so this is the order to repeat (W7).
        if self._queueable(sender, data, clock) is not None:
            member.queues.late.append((sender, data))

    def _queueable(self, sender: Address, data: bytes, clock: Clock) -> wire.NormalHeader | None:
        member = self.member
        if sender not in member.members:
            member.leave(clock, f"message from {sender.nodeid}/{sender.pid}, which is no member")
            return None
        try:
            return wire.NormalHeader.unpack(data)
        except wire.WireError as error:
            member.leave(clock, f"message from {sender.nodeid}: {error}")
            return None

    def _answer(self, sender: Address, data: bytes, clock: Clock) -> None:
        member = self.member
        if sender.nodeid != member.members[0].nodeid:
            member.log(
                Level.INFO, f"node {sender.nodeid} starts a synchronisation though it isn't the lowest"
            )
        member.round.epoch = wire.StateHeader.unpack(data).epoch
        member.round.open = True
        member.round.free()
        member.deadlines.round_started(clock.mono)
        member.round.own_state = member.app.state()
        member.round.state_sent = True
        member.send_state_message(MessageType.STATE, (member.round.own_state,), clock)

    def _store(self, sender: Address, data: bytes, clock: Clock) -> None:
        member = self.member
        if sender not in member.members:
            member.leave(clock, f"state from {sender.nodeid}/{sender.pid}, which is no member")
        elif sender in member.round.states:
            member.leave(clock, f"second state from node {sender.nodeid} in one round")
        else:
            member.round.states[sender] = data[STATE_HEADER_SIZE:]
            member.deadlines.state_arrived(clock.mono)
            if len(member.round.states) == len(member.members):
                self._complete(clock)

    def _complete_without(self, sender: Address, data: bytes, clock: Clock) -> None:
        """Handle an early UPDATE_COMPLETE: the members that sent a state continue (decision 6).

        Members running the original leave and rejoin, as 6.4 specifies, which is harmless.
        """
        member = self.member
        if sender not in member.round.states:
            member.leave(clock, f"node {sender.nodeid} ends a round in which it sent no state")
        elif member.own not in member.round.states:
            member.leave(clock, "the others went on without this node, which was too slow")
        else:
            member.round.left_out = frozenset(member.members).difference(member.round.states)
            member.deadlines.left_out(member.round.left_out)
            self._complete(clock)

    def _complete(self, clock: Clock) -> None:
        """All states are there: choose the leader (core 6.4b)."""
        member = self.member
        try:
            choice = member.app.choose(member.round.states)
        except StateError as error:
            member.leave(clock, str(error))
            return
        member.round.leader = choice.leader
        member.round.synced = set(choice.synced)
        if member.has_updates and choice.leader == member.own:
            for payload in member.app.updates(member.round.states):
                member.send_state_message(MessageType.UPDATE, payload, clock)
            member.send_state_message(MessageType.UPDATE_COMPLETE, (), clock)
        if member.own in member.round.synced:
            self._become_synced(clock)
        else:
            member.deadlines.progress(clock.mono)
            member.enter(Mode.UPDATE, clock)
            self._deliver_queue(clock)

    def _collect(self, sender: Address, data: bytes, clock: Clock) -> None:
        member = self.member
        member.deadlines.progress(clock.mono)
        member.round.updates.append(data[STATE_HEADER_SIZE:])

    def _take_over(self, sender: Address, data: bytes, clock: Clock) -> None:
        member = self.member
        current = member.round
        assert current.leader is not None
        if sender != current.leader:
            self._expect_more(clock)
            return
        try:
            commit = member.app.commit(
                current.own_state, current.states[current.leader], current.updates, clock
            )
        except TakeOverError as error:
            if not current.updates:
                self._expect_more(clock)
                return
            member.leave(clock, f"can't take over the state of node {current.leader.nodeid}: {error}")
            return
        member.out.extend(commit.effects)
        member.out.append(Committed(commit.adopted))
        member.out.extend(commit.after)
        member.refuse_outdated(commit.outdated)
        member.round.synced = set(member.members) - member.round.left_out
        self._become_synced(clock)

    def _expect_more(self, clock: Clock) -> None:
        """Keep waiting for the leader's updates: a member timed out just before the last state arrived.

        Synced members, including originals, treat this as the end of the round and apply the message queue
        now. Its messages must therefore be ordered here, before the leader's UPDATE_COMPLETE.
        """
        member = self.member
        member.round.synced = set(member.members) - member.round.left_out
        self._deliver_queue(clock)

    def _finish(self, sender: Address, data: bytes, clock: Clock) -> None:
        member = self.member
        member.round.synced = set(member.members) - member.round.left_out
        self._deliver_queue(clock)
        if member.synced:
            member.deadlines.all_synced(clock.mono)

    def _take_checksum(self, sender: Address, data: bytes, clock: Clock) -> None:
        member = self.member
        if not member.verifies:
            return
        try:
            request = wire.VerifyRequest.unpack(data[STATE_HEADER_SIZE:])
        except wire.WireError as error:
            member.leave(clock, f"message from {sender.nodeid}: {error}")
            return
        checksum = member.app.checksum()
        member.verification.requested(request.id, member.round.epoch, checksum)
        if sender == member.own:
            answer = wire.Verify(request.id, checksum)
            member.send_state_message(MessageType.VERIFY, (answer.pack(),), clock)

    def _compare(self, sender: Address, data: bytes, clock: Clock) -> None:
        member = self.member
        if not member.verifies:
            return
        try:
            verify = wire.Verify.unpack(data[STATE_HEADER_SIZE:])
        except wire.WireError as error:
            member.leave(clock, f"message from {sender.nodeid}: {error}")
            return
        agrees = member.verification.agrees(verify, member.round.epoch)
        if agrees:
            member.log(Level.DEBUG, "all data is verified")
        elif agrees is False:
            member.leave(clock, f"data differs from that of node {sender.nodeid}; resynchronising")

    # Queues

    def _become_synced(self, clock: Clock) -> None:
        """Enter SYNCED, apply both queues in the common order, then send the held messages."""
        member = self.member
        member.enter(Mode.SYNCED, clock)
        member.queues.parted = False
        self._deliver_late(clock)
        if member.synced:
            self._deliver_queue(clock)
        if not member.synced:
            return
        member.round.free()
        if member.round.synced.issuperset(member.members):
            member.deadlines.all_synced(clock.mono)
        member.resolve()
        for subtype, payload in member.app.synced(clock):
            member.submit_async(subtype, payload, clock)
        member.check_copies(clock)
        member.send_held(clock)

    def _note_parting(self, table: Sequence[Address], joined: Sequence[tuple[int, int]]) -> None:
        """Record that a member split off and may have completed the synchronisation in its partition.

        Members that change configuration together have received the same messages. One that split off may
        have received the last state and applied the messages queued here.
        """
        member = self.member
        if member.round.state_sent and any(each not in table or each in joined for each in member.members):
            member.queues.parted = True
        member.round.state_sent = False

    def _resend_queue(self, joined: Sequence[tuple[int, int]]) -> None:
        """Resend this node's queued messages, which new members have not seen (core 6.3 step 8a).

        Messages that a member may have applied in another partition are not resent: if it returns with a
        newer state they would apply twice, as in the original (W27). They are resolved as after a
        disconnection.
        """
        member = self.member
        if not joined:
            return
        for queued in member.queues.take_waiting():
            if queued.sender == member.own:
                if member.queues.parted:
                    self._doubt_own(queued.data)
                else:
                    member.out.append(Send((queued.data,), MessageType.NORMAL, queued.count))
        member.queues.parted = False

    def _doubt_late(self) -> None:
        """Drop the old configuration's sync queue; synced members have already applied its messages."""
        member = self.member
        for sender, data in member.queues.late:
            if sender == member.own:
                self._doubt_own(data)
        member.queues.late.clear()

    def _doubt_own(self, data: bytes) -> None:
        member = self.member
        request = member.requests.delivered(wire.NormalHeader.unpack(data).count)
        if request is not None:
            member.doubt(request)

    def _deliver_queue(self, clock: Clock) -> None:
        """Apply, move on or keep what is in the message queue (core 6.6)."""
        member = self.member
        mode = member.mode
        for queued in member.queues.take_waiting():
            if member.mode is not mode:
                return
            if queued.sender not in member.members:
                continue
            if queued.sender not in member.round.synced:
                member.queues.waiting.append(queued)
            elif mode is Mode.UPDATE:
                member.queues.late.append((queued.sender, queued.data))
            else:
                self.process(queued.sender, queued.data, clock)

    def _deliver_late(self, clock: Clock) -> None:
        member = self.member
        late = member.queues.late
        while late and member.mode is Mode.SYNCED:
            sender, data = late.popleft()
            self.process(sender, data, clock)
        late.clear()
