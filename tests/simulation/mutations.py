"""Wrong machines. Each breaks one rule; the simulator has to notice each of them within a number of seeds."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from quorate.corosync.address import Address
from quorate.pmxcfs.base.wire import MessageType, StateHeader
from quorate.pmxcfs.dfsm.copies import Voters
from quorate.pmxcfs.dfsm.deadlines import Deadlines, Waiting
from quorate.pmxcfs.dfsm.effects import Choice, Clock, Commit, Mode
from quorate.pmxcfs.dfsm.queues import Queues
from quorate.pmxcfs.dfsm.requests import Request, Requests
from quorate.pmxcfs.dfsm.round import Round
from quorate.pmxcfs.store.recovery import StoreRecovery
from tests.simulation.node import RecordingDcdb, SimulatedMachine, SimulatedMember, SimulatedSynchronisation


class _KeepsOwnEpochHandlers(SimulatedSynchronisation):
    def _answer(self, sender: Address, data: bytes, clock: Clock) -> None:
        epoch = self.member.round.epoch
        super()._answer(sender, data, clock)
        self.member.round.epoch = epoch


class KeepsOwnEpoch(SimulatedMachine):
    """Answers a SYNC_START without adopting its epoch (core 6.4a)."""

    synchronisation_type = _KeepsOwnEpochHandlers


class _TakesAnyEpochHandlers(SimulatedSynchronisation):
    def process(self, sender: Address, data: bytes, clock: Clock) -> None:
        if len(data) >= 32 and data[0] not in (MessageType.NORMAL, MessageType.SYNC_START):
            self.member.round.epoch = StateHeader.unpack(data).epoch
        super().process(sender, data, clock)


class TakesAnyEpoch(SimulatedMachine):
    """Obeys state messages of older rounds (6.4 step 6)."""

    synchronisation_type = _TakesAnyEpochHandlers


class _NeverDeletes(RecordingDcdb):
    def commit(self, own: bytes, leader: bytes, updates: Sequence[bytes], clock: Clock) -> Commit:
        return super().commit(leader, leader, updates, clock)


class SkipsDeletions(SimulatedMachine):
    """Takes over a state without removing what the leader lacks (4.5 step 1)."""

    app_type = _NeverDeletes


class _LowestLeads(RecordingDcdb):
    def choose(self, states: Mapping[Address, bytes]) -> Choice:
        leader = min(states)
        return Choice(leader, frozenset(member for member in states if states[member] == states[leader]))


class LeaderIsLowest(SimulatedMachine):
    """Takes the lowest node for the data leader (core 4.3)."""

    app_type = _LowestLeads


class _ByArrival(Queues):
    def insert(self, count: int, sender: Address, data: bytes) -> None:
        super().insert(count, sender, data)
        self.waiting.sort(key=lambda queued: queued.arrival)


class _QueuesByArrivalMember(SimulatedMember):
    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.queues = _ByArrival()


class QueuesByArrival(SimulatedMachine):
    """Orders the message queue by arrival instead of count (core 6.5)."""

    member_type = _QueuesByArrivalMember


class _AppliesWithoutQuorumHandlers(SimulatedSynchronisation):
    def _apply(self, sender: Address, fields: tuple[int, int, int], data: bytes, clock: Clock) -> None:
        quorate, self.member.quorate = self.member.quorate, True
        super()._apply(sender, fields, data, clock)
        self.member.quorate = quorate


class AppliesWithoutQuorum(SimulatedMachine):
    """Does not look at quorum on delivery (7.4 step 0)."""

    synchronisation_type = _AppliesWithoutQuorumHandlers


class _AppliesWhileUpdatingHandlers(SimulatedSynchronisation):
    def _keep(self, sender: Address, data: bytes, clock: Clock) -> None:
        self._deliver(sender, data, clock)


class AppliesWhileUpdating(SimulatedMachine):
    """Applies normal messages to the tree that is about to be replaced (core 6.5)."""

    synchronisation_type = _AppliesWhileUpdatingHandlers


class _NeverSendsAgainHandlers(SimulatedSynchronisation):
    def _resend_queue(self, joined: Sequence[tuple[int, int]]) -> None:
        if joined:
            self.member.queues.take_waiting()


class NeverSendsAgain(SimulatedMachine):
    """Empties the queue at a join without sending the own messages again (6.3 step 8a)."""

    synchronisation_type = _NeverSendsAgainHandlers


class _SendsAgainAndKeepsHandlers(SimulatedSynchronisation):
    def _resend_queue(self, joined: Sequence[tuple[int, int]]) -> None:
        waiting = list(self.member.queues.waiting)
        super()._resend_queue(joined)
        self.member.queues.waiting = waiting


class SendsAgainAndKeeps(SimulatedMachine):
    """Sends its messages again at a join, and keeps them queued as well (6.3 step 8a)."""

    synchronisation_type = _SendsAgainAndKeepsHandlers


class _KeepsLateQueueHandlers(SimulatedSynchronisation):
    def configuration(
        self, table: tuple[Address, ...], joined: Sequence[tuple[int, int]], clock: Clock
    ) -> None:
        late = list(self.member.queues.late)
        super().configuration(table, joined, clock)
        if self.member.mode is Mode.START_SYNC:
            self.member.queues.late.extend(late)


class KeepsLateQueue(SimulatedMachine):
    """Does not empty the sync queue at a configuration change (6.3 step 3)."""

    synchronisation_type = _KeepsLateQueueHandlers


class _KeepsUpdates(Round):
    def free(self) -> None:
        updates = self.updates
        super().free()
        self.updates = updates


class _KeepsUpdatesMember(SimulatedMember):
    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.round = _KeepsUpdates()


class KeepsUpdates(SimulatedMachine):
    """Does not drop the updates of an interrupted round (6.3 step 6)."""

    member_type = _KeepsUpdatesMember


class _KeepsStates(Round):
    def free(self) -> None:
        states = self.states
        super().free()
        self.states = states


class _KeepsStatesMember(SimulatedMember):
    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.round = _KeepsStates()


class KeepsStates(SimulatedMachine):
    """Does not drop the states of an interrupted round (core 6.4a)."""

    member_type = _KeepsStatesMember


class _SendsWhileNotSyncedMember(SimulatedMember):
    def _settles(self, clock: Clock) -> bool:
        return True

    def send_held(self, clock: Clock) -> None:
        mode, self.mode = self.mode, Mode.SYNCED
        super().send_held(clock)
        self.mode = mode


class SendsWhileNotSynced(SimulatedMachine):
    """The original's behaviour (W7)."""

    member_type = _SendsWhileNotSyncedMember


class _DropsHeldRequestsMember(SimulatedMember):
    def _go_outside(self, mode: Mode, clock: Clock) -> None:
        super()._go_outside(mode, clock)
        list(self.requests.abandon())


class DropsHeldRequests(SimulatedMachine):
    """Forgets what waits when it leaves the group."""

    member_type = _DropsHeldRequestsMember


class _GoesOnEarlyHandlers(SimulatedSynchronisation):
    def _store(self, sender: Address, data: bytes, clock: Clock) -> None:
        super()._store(sender, data, clock)
        if len(self.member.round.states) == len(self.member.members) - 1:
            self._complete(clock)


class GoesOnEarly(SimulatedMachine):
    """Chooses the leader with one state missing (core 6.4b)."""

    synchronisation_type = _GoesOnEarlyHandlers


class _WaitsForEverMember(SimulatedMember):
    def complete_without(self, missing: Sequence[Address], clock: Clock) -> None:
        return


class WaitsForEver(SimulatedMachine):
    """No deadline for the states of others (W2)."""

    member_type = _WaitsForEverMember


class _Patient(Requests):
    def expire(self, now: float) -> Iterator[object]:
        return iter(())


class _CallersWaitForEverMember(SimulatedMember):
    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.requests = _Patient()


class CallersWaitForEver(SimulatedMachine):
    """No deadline for requests (W2)."""

    member_type = _CallersWaitForEverMember


class _Optimist(RecordingDcdb):
    def resolve(self, requests: Sequence[Request], mark: object, nodeid: int) -> list[int | None]:
        return [0] * len(requests)


class PromisesTooMuch(SimulatedMachine):
    """Says that all requests under way at a disconnection took effect (W5)."""

    app_type = _Optimist


class _NeverComesBackMember(SimulatedMember):
    def gone(self, clock: Clock) -> None:
        super().gone(clock)
        self.out.clear()


class NeverComesBack(SimulatedMachine):
    """Leaves for good (core 6.8)."""

    member_type = _NeverComesBackMember


class _ForgetsUpdatesMember(SimulatedMember):
    def send_state_message(self, message_type: MessageType, payload: Sequence[bytes], clock: Clock) -> None:
        if message_type is not MessageType.UPDATE:
            super().send_state_message(message_type, payload, clock)


class ForgetsUpdates(SimulatedMachine):
    """As leader, ends the synchronisation without sending updates (core 4.4)."""

    member_type = _ForgetsUpdatesMember


class _ForgetsQueueAtTheEndHandlers(SimulatedSynchronisation):
    def _finish(self, sender: Address, data: bytes, clock: Clock) -> None:
        self.member.queues.clear()
        super()._finish(sender, data, clock)


class ForgetsQueueAtTheEnd(SimulatedMachine):
    """Drops what waited for the end of the synchronisation (core 6.4d)."""

    synchronisation_type = _ForgetsQueueAtTheEndHandlers


class _CountsTwiceMember(SimulatedMember):
    def send_held(self, clock: Clock) -> None:
        if self.synced and self.requests.held and self.requests.count % 3 == 2:
            self.requests.count -= 1
        super().send_held(clock)


class CountsTwice(SimulatedMachine):
    """Gives two messages the same count (core 6.9)."""

    member_type = _CountsTwiceMember


# What really was wrong once.


class _CountsProcesses(Deadlines):
    def _may_go_on(
        self,
        waiting: Waiting,
        present: Sequence[Address],
        missing: Sequence[Address],
        stale: frozenset[Address],
    ) -> bool:
        return not waiting.checks_quorum or 2 * len(present) > len(waiting.members)


class _CountsProcessesMember(SimulatedMember):
    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.deadlines = _CountsProcesses()


class CountsProcesses(SimulatedMachine):
    """Counts dead processes and stale members as nodes when it asks whether enough would go on (W2)."""

    member_type = _CountsProcessesMember


class _WaitsForOthers(StoreRecovery):
    def failed(self, error: Exception) -> None:
        later, self._later = self._later, lambda _delay, _action: None
        super().failed(error)
        self._later = later


class StaysReadOnly(SimulatedMachine):
    """After a failed write tries again only when the next message of somebody else comes (W19)."""

    recovery_type = _WaitsForOthers


class _IgnoresMissingCopiesMember(SimulatedMember):
    def _voters(self) -> Voters:
        return Voters({self.own.nodeid: 1})


class IgnoresMissingCopies(SimulatedMachine):
    """Writes after a bounded wait, however many copies of live members are missing."""

    member_type = _IgnoresMissingCopiesMember


MUTATIONS: tuple[type[SimulatedMachine], ...] = (
    KeepsOwnEpoch,
    TakesAnyEpoch,
    SkipsDeletions,
    LeaderIsLowest,
    QueuesByArrival,
    AppliesWithoutQuorum,
    AppliesWhileUpdating,
    NeverSendsAgain,
    SendsAgainAndKeeps,
    KeepsLateQueue,
    KeepsUpdates,
    KeepsStates,
    SendsWhileNotSynced,
    DropsHeldRequests,
    GoesOnEarly,
    WaitsForEver,
    CallersWaitForEver,
    PromisesTooMuch,
    NeverComesBack,
    ForgetsUpdates,
    ForgetsQueueAtTheEnd,
    CountsTwice,
    CountsProcesses,
    StaysReadOnly,
    IgnoresMissingCopies,
)
