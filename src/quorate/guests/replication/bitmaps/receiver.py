"""The target's half of a replication run. No I/O: the node's `Store` is passed in.

Changes to a usable volume go into the journal, and reach the volume only after the commit. A volume that
nothing can use yet is written directly, so a first copy needs no journal and resumes after an interruption.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import ExitStack, closing
from dataclasses import field, replace
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.guests.replication.bitmaps.sender import Offer, Outcome, checksum
from quorate.storage.names import StorageError
from quorate.storage.replicas.clusters import Ranges
from quorate.storage.replicas.journal import Change, encode_change, encode_end, encode_start
from quorate.storage.replicas.record import Entry, Pending, States
from quorate.storage.replicas.store import JOURNAL, Image, Output, Store

ALLOCATION_UNIT: Final = 4096
"""A new file is rounded up to at most this. Saved RAM can have any length."""


@dataclass(kw_only=True)
class _Run:
    offer: Offer
    entries: dict[str, Entry]
    """As they were at the start."""
    new: set[str]
    """They read as zeros."""
    resources: ExitStack = field(default_factory=ExitStack)
    images: dict[str, Image] = field(default_factory=dict)
    journal: Output | None = None
    journaled: list[str] = field(default_factory=list)
    changes: int = 0
    sizes: Counter[str] = field(default_factory=Counter)
    """The bytes of data in the journal, by volume."""


class Receiver:
    """Receives one run after the other. Only one may exist per VM. Methods raise StorageError.

    ``check_sender`` raises unless the sender owns the guest and this node does not use it. ``keep``
    durably copies a volume whose data exists only here, and returns the copy's name; the default is a
    snapshot named ``lost_name``. ``check_room`` raises unless that many bytes can be written to each volume.
    ``empty``: the volumes that the caller has just created; a block device cannot tell that without a read.
    """

    def __init__(
        self,
        store: Store,
        *,
        check_sender: Callable[[], None],
        lost_name: str = "__lost__",
        log: Callable[[str], None],
        keep: Callable[[str], str] | None = None,
        check_room: Callable[[Mapping[str, int]], None] = lambda _: None,
        empty: Collection[str] = (),
    ) -> None:
        self._empty = empty
        self._keep, self._check_room = keep or self._keep_in_snapshot, check_room
        self._store, self._volumes = store, store.volumes
        self._check_sender, self._lost_name, self._log = check_sender, lost_name, log
        self._active: _Run | None = None

    def prepare(self, offer: Offer) -> dict[str, States]:
        self.abort()
        with self._store.locked():
            self._check_sender()
            self._store.directory.remove(JOURNAL)
            self._free_damaged(offer)
            self._free_oversized(offer)
            new = {volid for volid in offer.sizes if not self._store.exists(volid)}
            entries = {
                volid: Entry(complete=False, written=False) if volid in new else self._existing(volid)
                for volid in offer.sizes
            }
            self._store.update(entries)
            self._active = _Run(offer=offer, entries=entries, new=new.union(self._empty))
            self._empty = ()
        for volid, size in offer.sizes.items():
            if volid in new:
                self._volumes.allocate(volid, size)
            elif not entries[volid].complete:
                self._store.grow(volid, size)
        return {volid: entry.states for volid, entry in entries.items()}

    def incomplete(self) -> list[str]:
        """List the volumes of the current run that cannot be used before its commit."""
        return [volid for volid, entry in self._run.entries.items() if not entry.complete]

    def data(self, volid: str) -> Ranges:
        return () if volid in self._run.new else self._image(volid).data()

    def checksums(self, volid: str, ranges: Ranges) -> Callable[[], bytes]:
        return lambda: b"".join(map(checksum, self.read(volid, ranges)))

    def read(self, volid: str, ranges: Ranges) -> Iterator[bytes]:
        """Yield clusters that the run has not written."""
        return self._image(volid).read(ranges)

    def write(self, volid: str, offset: int, data: bytes) -> None:
        if self._run.entries[volid].complete:
            self._append(volid, offset, len(data), data)
        else:
            self._image(volid).write(offset, data)

    def zero(self, volid: str, offset: int, length: int) -> None:
        if self._run.entries[volid].complete:
            self._append(volid, offset, length, None)
        else:
            self._image(volid).zero(offset, length)

    def commit(self, outcomes: Mapping[str, Outcome]) -> None:
        run, pending = self._run, None
        if run.journal is not None:
            run.journal.write(encode_end(run.changes))
            run.journal.sync()
            pending = Pending(state=run.offer.state, volumes=tuple(run.journaled))
        run.resources.close()
        # Taking the lock also makes the journal's name durable.
        with self._store.locked():
            self._check_sender()
            for volid, entry in run.entries.items():
                if self._store.entry(volid) != entry:
                    raise StorageError(f"volume '{volid}' was changed on the target during the run")
            entries = {}
            for volid in run.entries:
                if volid in run.journaled:
                    self._keep_lost_data(volid, outcomes[volid].base)
                self._grow(volid, run.offer.sizes[volid])
                entries[volid] = Entry(states={**outcomes[volid].others, run.offer.state: ()}, written=False)
            self._check_room(run.sizes)
            self._active = None
            self._store.commit(self._store.flushed(entries), pending)
            if not run.offer.partial:
                free_replicas(self._store, lambda volid: volid not in entries, self._log)

    def abort(self) -> None:
        """Give up the current run, if there is one. The replica keeps its previous state."""
        run, self._active = self._active, None
        if run is not None:
            try:
                run.resources.close()
            finally:
                self._store.directory.remove(JOURNAL)

    @property
    def _run(self) -> _Run:
        if self._active is None:
            raise StorageError("no replication run has been started")
        return self._active

    def _grow(self, volid: str, size: int) -> None:
        """Drop a valid stamp first, or the growth would count as another program's write."""
        entry = self._store.record.volumes[volid]
        if entry.stamp and self._store.size(volid) < size and not self._store.is_altered(volid):
            self._store.update({volid: replace(entry, states={}, stamp="")})
        self._store.grow(volid, size)

    def _free_damaged(self, offer: Offer) -> None:
        """Delete the mere copies whose image format another program has broken."""
        damaged = [
            volid
            for volid in offer.sizes
            if not self._store.record.volumes.get(volid, Entry()).written
            if self._store.is_altered(volid) and self._volumes.is_damaged(volid)
        ]
        for volid in damaged:
            self._log(f"the replica of '{volid}' is damaged, and is copied again")
        free_replicas(self._store, lambda volid: volid in damaged, self._log)

    def _free_oversized(self, offer: Offer) -> None:
        """Volumes cannot shrink, but the name of a deleted disk may now belong to a smaller one."""
        larger = [
            volid
            for volid, size in offer.sizes.items()
            if (entry := self._store.entry(volid)) and entry.complete
            if self._store.size(volid) > size + -size % ALLOCATION_UNIT
        ]
        free_replicas(self._store, lambda volid: volid in larger and volid in offer.replaceable, self._log)
        for volid in filter(self._store.exists, larger):
            self._log(
                f"the replica of '{volid}' has {self._store.size(volid)} bytes, but the disk only"
                f" {offer.sizes[volid]}: to copy it again, delete it there with 'pvesm free {volid}'"
            )

    def _existing(self, volid: str) -> Entry:
        entry = self._store.entry(volid)
        if entry is None and not self._volumes.can_snapshot(volid):
            raise StorageError(
                f"volume '{volid}' exists on the target, but was never replicated: if its data is not needed,"
                f" delete it there with 'pvesm free {volid}'"
            )
        return entry or Entry()

    def _image(self, volid: str) -> Image:
        run = self._run
        if volid not in run.images:
            opened = self._volumes.open(volid, writable=not run.entries[volid].complete)
            run.images[volid] = run.resources.enter_context(opened)
        return run.images[volid]

    def _append(self, volid: str, offset: int, length: int, data: bytes | None) -> None:
        run = self._run
        if run.journal is None:
            run.journal = run.resources.enter_context(closing(self._store.directory.create(JOURNAL)))
            run.journal.write(encode_start(run.offer.state))
        if volid not in run.journaled:
            run.journaled.append(volid)
        run.journal.write(encode_change(Change(run.journaled.index(volid), offset, length, data)))
        run.changes += 1
        if data is not None:
            run.sizes[volid] += length

    def _keep_lost_data(self, volid: str, base: str | None) -> None:
        """Keep a volume whose last writes on this node were never replicated."""
        entry = self._run.entries[volid]
        is_replicated = base is not None and not entry.states[base]
        if not entry.written or is_replicated or "-cloudinit" in volid:
            return
        name = self._keep(volid)
        self._store.update(
            {volid: replace(entry, written=False)}
        )  # a run that fails now makes no second copy
        self._log(f"'{volid}' has changes that were never replicated: keeping them in '{name}'")

    def _keep_in_snapshot(self, volid: str) -> str:
        self._volumes.snapshot(volid, self._lost_name)
        return f"{volid}@{self._lost_name}"


class Patcher(Receiver):
    """Writes a live migration's changes straight into a replica that is kept by storage snapshots.

    It needs no journal and no record, because a failover returns the volumes to their last snapshot.
    """

    def prepare(self, offer: Offer) -> dict[str, States]:
        assert offer.base is not None
        self._check_sender()
        self._active = _Run(offer=offer, entries=dict.fromkeys(offer.sizes, Entry(complete=False)), new=set())
        return dict.fromkeys(offer.sizes, {offer.base: ()})  # noqa: RUF024 - never changed

    def incomplete(self) -> list[str]:
        return []

    def commit(self, outcomes: Mapping[str, Outcome]) -> None:
        self._run.resources.close()  # flushes
        self._active = None


def free_replicas(store: Store, is_stale: Callable[[str], bool], log: Callable[[str], None]) -> None:
    """Delete the stale volumes that are mere copies. Hold the store's lock."""
    for volid, entry in [*store.record.volumes.items()]:
        if is_stale(volid) and not entry.written:
            try:
                store.update({volid: replace(entry, states={}, complete=False)})
                store.free(volid)
                store.update({volid: None})
                log(f"delete stale volume '{volid}'")
            except StorageError as err:
                log(f"unable to delete stale volume '{volid}': {err}")
