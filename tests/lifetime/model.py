"""What each guest's disks may hold. No I/O.

A disk is the tuple of the writes that it has received, and a state maps config keys to disks. After a failed
command or a failover several states are possible, until the guest runs and its disks are read.
"""

import itertools
from dataclasses import dataclass, field
from typing import NamedTuple

from tests.lifetime.node_agent import SLOTS


class ViolationError(Exception):
    """A rule of docs/guide/lifetime.md is broken."""

    def __init__(self, rule, text):
        super().__init__(f"rule {rule}: {text}")


class Write(NamedTuple):
    serial: int
    time: float
    """When it had been flushed, by the clock of the guest's node."""


def slots_of(disk):
    last = {write.serial % SLOTS: write.serial for write in disk}
    return [last.get(index, 0) for index in range(SLOTS)]


def visible(state):
    return {serial for disk in state.values() for serial in slots_of(disk)} - {0}


def _shown(state):
    return {key: slots_of(disk) for key, disk in state.items()}


def _distinct(states):
    return list({tuple(sorted(state.items())): state for state in states}.values())


def _cut(state, since):
    """Yield the state at each moment since ``since``: the same moment for all disks."""
    yield state
    for first_lost in {write for disk in state.values() for write in disk if write.time >= since}:
        yield {key: tuple(write for write in disk if write < first_lost) for key, disk in state.items()}


@dataclass
class Guest:
    states: list
    snapshots: dict = field(default_factory=dict)
    """The possible states by name."""
    loose: set = field(default_factory=set)
    """What an unused disk may hold."""
    undone: list = field(default_factory=list)
    """The states that a rollback or restore replaced. Only an accepted loss may bring them back."""
    at_risk: dict = field(default_factory=dict)
    """By failed node: the writes that were on it, until a read shows which of them are missing."""
    owed: dict = field(default_factory=dict)
    """By node: the writes that a failover left there, which it has to keep."""
    moments: list = field(default_factory=list)
    """The states that its standby may have, oldest first."""
    before_force: set = field(default_factory=set)
    """The writes before a forced takeover, until a read shows which of them are missing."""
    unsent: set = field(default_factory=set)
    """The writes that a forced takeover left at the other site, which that has to keep."""

    def change(self, states, *, sure):
        """Without ``sure`` the command has failed, and may or may not have had its effect."""
        self.states = _distinct([*states, *([] if sure else self.states)])

    def write(self, key, write):
        self.states = [{**state, key: (*state[key], write)} for state in self.states]
        self.note_moments()

    def note_moments(self, states=None):
        """Allow the standby to have these states, by default the present ones."""
        states = states or self.states
        if self.moments[-len(states) :] != states:
            self.moments += states

    def take_by_force(self):
        """Continue from the standby, which has any state since it was last read."""
        self.before_force = set.intersection(*map(visible, self.states))
        self.at_risk.clear()
        self.states = _distinct([*self.moments, *self.states])

    def see_standby(self, slots):
        """Judge the slots of each of the standby's disks; return whether it has the present state."""
        shown = [_shown(state) for state in self.moments]
        if slots not in shown:
            newest = " or ".join(map(str, shown[:-4:-1]))
            raise ViolationError(10, f"the standby holds {slots}, not a moment such as {newest}")
        del self.moments[: shown.index(slots)]
        self.note_moments()
        return slots in map(_shown, self.states)

    def release(self):
        """Allow that the present disks turn up as unused ones."""
        self.loose |= {disk for state in self.states for disk in state.values()}

    def replace(self, states, *, sure, torn=False):
        """Roll back or restore. If ``torn``, the config says that only some disks may be done."""
        self.release()
        self.undone = _distinct([*self.undone, *self.states])
        self.at_risk.clear()
        if torn:
            states = [
                dict(zip(old, disks, strict=True))
                for old, new in itertools.product(self.states, states)
                for disks in itertools.product(*({disk, new.get(key, disk)} for key, disk in old.items()))
            ] + states
        self.change(states, sure=sure)

    def fail_over(self, node, announced, *, accepted=False):
        """Allow the loss of what was written on ``node`` since the replica's announced time."""
        self.at_risk[node] = set.intersection(*map(visible, self.states))
        earlier = [
            {key: old.get(key, disk) for key, disk in state.items()}
            for state, old in itertools.product(self.states, self.undone if accepted else [])
        ]
        self.states = _distinct(cut for state in self.states + earlier for cut in _cut(state, announced))
        self.loose = {cut[""] for disk in self.loose for cut in _cut({"": disk}, announced)}

    def see_keys(self, keys):
        matching = [state for state in self.states if state.keys() == set(keys)]
        if not matching:
            raise ViolationError(1, f"the config has the disks {sorted(keys)}, not {sorted(self.states[0])}")
        self.states = matching

    def see_disks(self, slots):
        """Judge the slots of each disk; return whether a failover has lost writes."""
        shown = [_shown(state) for state in self.states]
        if slots not in shown:
            raise ViolationError(1, f"the disks hold {slots}, not {' or '.join(map(str, shown[:4]))}")
        self.states = [state for state, each in zip(self.states, shown, strict=True) if each == slots]
        lost = {node: serials - visible(self.states[0]) for node, serials in self.at_risk.items()}
        for node, serials in list(lost.items())[:1]:  # a second failed node may never have had them
            self.owed.setdefault(node, set()).update(serials)
        self.at_risk.clear()
        self.unsent |= self.before_force - visible(self.states[0])
        self.before_force = set()
        return any(lost.values())
