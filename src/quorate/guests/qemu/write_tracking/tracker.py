"""Moves the knowledge of what has changed between a VM's durable record and its QEMU. No I/O.

While QEMU has a volume, the durable record knows no state of it. The changes since a state are then the
union of a dirty bitmap named after the state, and the clusters that had changed before QEMU started. Those
are kept in a second record, in /run. A state counts only if both exist, so a crash merely costs a comparison.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import Protocol

from quorate.storage.replicas.clusters import Ranges, union
from quorate.storage.replicas.record import Entry, Record, States, job_of
from quorate.storage.replicas.store import Directory, Store, read_record, write_record


class Bitmaps(Protocol):
    """The dirty bitmaps of one QEMU process, by volume and state."""

    def states(self, volid: str) -> Collection[str] | None:
        """List a volume's bitmaps; None if QEMU does not write to that volume."""

    def add(self, volid: str, state: str) -> None: ...

    def remove(self, volid: str, state: str) -> None: ...

    def read(self, volid: str, state: str) -> Ranges:
        """Return the clusters that completed writes have changed."""


class Tracker:
    """Call the methods inside `Store.locked`. ``bitmaps``: None for a stopped VM."""

    def __init__(self, store: Store, runtime: Directory, bitmaps: Bitmaps | None) -> None:
        self._store, self._runtime, self._bitmaps = store, runtime, bitmaps

    def attach(self, claimed: Mapping[str, Entry]) -> None:
        """Continue from the result of `Store.claim` in a QEMU whose guest has not run yet."""
        assert self._bitmaps is not None
        tracked = {
            volid: entry for volid, entry in claimed.items() if entry.states and self._is_in_qemu(volid)
        }
        write_record(self._runtime, Record(volumes=tracked))
        for volid, entry in tracked.items():
            for state in entry.states:
                self._bitmaps.add(volid, state)

    def detach(self, quit_qemu: Callable[[], bool]) -> None:
        """Save the bitmaps of a QEMU whose guest cannot run any more.

        ``quit_qemu`` returns whether QEMU has closed its disks and exited.
        """
        volids = [volid for volid in read_record(self._runtime).volumes if self._is_in_qemu(volid)]
        entries = {volid: Entry(states=self.changes(volid)) for volid in volids}
        if quit_qemu():
            self._store.update(self._store.flushed(entries))
        write_record(self._runtime, Record())

    def states(self, volid: str) -> list[str]:
        """List the states since which a volume's changes are known."""
        return [*self._known(volid)]

    def changes(self, volid: str, wanted: Callable[[str], bool] = bool) -> dict[str, Ranges]:
        """Return the clusters that have changed since each of the `states` that is ``wanted``."""
        known = {state: ranges for state, ranges in self._known(volid).items() if wanted(state)}
        if self._bitmaps is None or not self._is_in_qemu(volid):
            return known
        return {state: union(earlier, self._bitmaps.read(volid, state)) for state, earlier in known.items()}

    def unchanged(self, job: str, volids: Collection[str]) -> set[str]:
        """Return the job's states since which no write to any of the volumes has completed.

        It needs no lock if the bitmaps were queried before the store was loaded: a state leaves the durable
        record before a write, and the earlier changes in the second record only grow.
        """
        changes = (self.changes(volid, lambda state: job_of(state) == job) for volid in volids)
        states = [{state for state, ranges in each.items() if not ranges} for each in changes]
        return set.intersection(*states) if states else set()

    def begin(self, state: str, volids: Collection[str]) -> None:
        """Start to track the changes since a new state, whose content is taken afterwards."""
        record, durable = read_record(self._runtime), {}
        self._store.require_complete(volids)
        for volid in volids:
            entry = Entry(states={**self._known(volid), state: ()})
            if self._bitmaps is not None and self._is_in_qemu(volid):
                self._bitmaps.add(volid, state)
                record.volumes[volid], durable[volid] = entry, Entry()
            else:
                durable |= self._store.flushed({volid: entry})
        self._store.update(durable)
        write_record(self._runtime, record)

    def prune(self, volid: str, keep: Callable[[str], bool]) -> None:
        """Stop tracking a volume's states, except those to ``keep``."""
        kept = {state: ranges for state, ranges in self._known(volid).items() if keep(state)}
        if self._bitmaps is not None and (present := self._bitmaps.states(volid)) is not None:
            for state in [state for state in present if state not in kept]:
                self._bitmaps.remove(volid, state)
        elif (entry := self._store.entry(volid)) is not None:
            self._store.update({volid: replace(entry, states=kept)})

    def _known(self, volid: str) -> States:
        if self._bitmaps is None or (present := self._bitmaps.states(volid)) is None:
            return (self._store.entry(volid) or Entry()).states
        earlier = read_record(self._runtime).volumes.get(volid, Entry()).states
        return {state: ranges for state, ranges in earlier.items() if state in present}

    def _is_in_qemu(self, volid: str) -> bool:
        return self._bitmaps is not None and self._bitmaps.states(volid) is not None
