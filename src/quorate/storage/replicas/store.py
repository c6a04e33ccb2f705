"""Keeps a VM's record and journal consistent across crashes. No I/O: files and volumes are passed in.

Two invariants hold whenever a process is killed or the power fails:

- The volumes, after `Store.recover`, are one complete state. The record that names a journal is the commit.
- The record never claims more than is true: a state is removed durably before anything writes to the volume,
  and recorded only after the volume was flushed.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from typing import Final, Protocol

from quorate.storage.names import StorageError, VolumeMissingError
from quorate.storage.replicas.clusters import Ranges
from quorate.storage.replicas.journal import DamagedJournalError, decode_journal
from quorate.storage.replicas.record import RECORD, Entry, Pending, Record, decode_record, encode_record

JOURNAL: Final = "journal"


class Input(Protocol):
    def read(self, length: int, /) -> bytes: ...

    def close(self) -> None: ...


class Output(Protocol):
    def write(self, data: bytes, /) -> None: ...

    def sync(self) -> None:
        """Write the content to stable storage."""

    def close(self) -> None: ...


class NoSpaceError(StorageError):
    """The file system of a record is full."""


class Directory(Protocol):
    """The directory of one VM. Methods raise StorageError."""

    def describe(self, name: str) -> str:
        """Return the path of a file, for messages."""

    def lock(self) -> AbstractContextManager[object]:
        """Exclude other processes. Not reentrant."""

    def open(self, name: str) -> Input | None:
        """Open a file for reading; None if it does not exist. A length of -1 reads all of it."""

    def create(self, name: str) -> Output: ...

    def rename(self, name: str, new: str) -> None: ...

    def remove(self, name: str) -> None:
        """Delete a file if it exists."""

    def sync(self) -> None:
        """Write the directory entries to stable storage."""


class Image(Protocol):
    """An open volume. Beyond its end it reads as zeros and ignores writes. Methods raise StorageError."""

    def read(self, ranges: Ranges) -> Iterator[bytes]:
        """Yield each cluster."""

    def data(self) -> Ranges:
        """Return the clusters outside which it reads as zeros."""

    def write(self, offset: int, data: bytes) -> None: ...

    def zero(self, offset: int, length: int) -> None: ...


class Volumes(Protocol):
    """The node's storages. Methods raise StorageError, and VolumeMissingError for a missing volume."""

    def size(self, volid: str) -> int: ...

    def stamp(self, volid: str) -> str:
        """Return `Entry.stamp`."""

    def is_damaged(self, volid: str) -> bool:
        """Return whether the metadata of its image format is broken, which no write to the disk repairs."""

    def open(self, volid: str, *, writable: bool) -> AbstractContextManager[Image]:
        """All writes have succeeded once the block has ended without an error."""

    def mapped(self, volid: str, size: int) -> Ranges:
        """Return the clusters outside which an active volume reads as zeros, as far as its storage knows."""

    def flush(self, volid: str) -> None: ...

    def allocate(self, volid: str, size: int) -> None: ...

    def grow(self, volid: str, size: int) -> None: ...

    def free(self, volid: str) -> None: ...

    def can_snapshot(self, volid: str) -> bool: ...

    def snapshot(self, volid: str, name: str) -> None: ...


class Store:
    """One VM's record and journal. Use the other methods inside `locked`. They raise StorageError."""

    def __init__(self, directory: Directory, volumes: Volumes) -> None:
        self.directory, self.volumes = directory, volumes
        self.record = Record()
        self._sizes: dict[str, int | None] = {}

    @contextmanager
    def locked(self, *, recover: bool = True) -> Iterator[Record]:
        """Take the lock, load the record and, by default, `recover`."""
        with self.directory.lock():
            self.directory.sync()  # a killed process may have left a record that a power failure would undo
            self.load()
            if recover:
                self.recover()
            yield self.record

    def load(self) -> None:
        """Read the record. Without the lock, use only the methods that change nothing."""
        self.record, self._sizes = read_record(self.directory), {}

    def recover(self) -> None:
        """Apply the journal of a committed run, if there is one."""
        if (pending := self.record.pending) is None:
            return
        volids = [volid for volid in pending.volumes if volid in self.record.volumes and self.exists(volid)]
        try:
            self._replay(pending, volids)
        except DamagedJournalError as err:
            self.record.pending = None
            self.update({volid: Entry(complete=False, written=False) for volid in volids})
            raise StorageError(
                f"the replica's journal '{self.directory.describe(JOURNAL)}' is damaged ({err}), so"
                f" {', '.join(volids)} cannot be used until the next replication run has repaired them"
            ) from err
        flushed = self.flushed({volid: self.record.volumes[volid] for volid in volids})
        self.record.pending = None
        self.update(flushed, force=True)
        self.directory.remove(JOURNAL)

    def commit(self, entries: Mapping[str, Entry], pending: Pending | None) -> None:
        """Commit a run whose journal, if it has one, is on stable storage; then apply that."""
        self.record.pending = pending
        self.update(entries, force=True)
        self.recover()

    def entry(self, volid: str) -> Entry | None:
        """Return a volume's entry, without its states if another program has changed the file."""
        entry = self.record.volumes.get(volid)
        if entry is None or not self.exists(volid):
            return None
        if entry.states and entry.stamp != self.volumes.stamp(volid):
            return replace(entry, states={})
        return entry

    def is_altered(self, volid: str) -> bool:
        """Return whether a volume's file has changed since its entry was recorded."""
        entry = self.entry(volid)
        return entry is not None and bool(entry.stamp) and entry.stamp != self.volumes.stamp(volid)

    def equals(self, volid: str, state: str) -> bool:
        """Return whether nothing has written, or begun to write, to a volume since it had a state."""
        return (self.entry(volid) or Entry()).states.get(state) == ()

    def is_replica_of(self, state: str, sizes: Mapping[str, int]) -> bool:
        """Return whether volumes of these sizes were received in that state, and are untouched since."""
        return self.record.pending is None and all(
            (entry := self.entry(volid)) is not None
            and entry.complete
            and not entry.written
            and entry.states.get(state) == ()
            and self.size(volid) >= size
            for volid, size in sizes.items()
        )

    def claim(self, volids: Iterable[str]) -> dict[str, Entry]:
        """Invalidate the states of volumes that are about to be written; return their previous entries."""
        known = [volid for volid in volids if volid in self.record.volumes]
        entries = {volid: entry for volid in known if (entry := self.entry(volid)) is not None}
        self.require_complete(entries)
        try:
            self.update(dict.fromkeys(entries, Entry()))
        except NoSpaceError:
            if not self.record.is_dispensable:
                raise
            # A full disk must not keep a guest down. Without a record, the next run compares the volumes.
            write_record(self.directory, Record())
            with suppress(NoSpaceError):  # the former record's space may be enough
                write_record(self.directory, self.record)
        return entries

    def require_complete(self, volids: Iterable[str]) -> None:
        """Refuse a volume that is only part of a disk."""
        for volid in volids:
            if not self.record.volumes.get(volid, Entry()).complete:
                raise StorageError(
                    f"volume '{volid}' is an unfinished replica and cannot be used: let its replication job"
                    f" finish, or delete it with 'pvesm free {volid}'"
                )

    def flushed(self, entries: Mapping[str, Entry]) -> dict[str, Entry]:
        """Flush volumes that no process writes to; return their entries, ready for `update`."""
        for volid in entries:
            self.volumes.flush(volid)
        return {volid: replace(entry, stamp=self.volumes.stamp(volid)) for volid, entry in entries.items()}

    def update(self, entries: Mapping[str, Entry | None], *, force: bool = False) -> None:
        """Durably replace entries; None removes one. ``force``: also if they are unchanged."""
        volumes = self.record.volumes
        if force or any(volumes.get(volid) != entry for volid, entry in entries.items()):
            merged = {**volumes, **entries}
            self.record.volumes = {volid: entry for volid, entry in merged.items() if entry is not None}
            write_record(self.directory, self.record)

    def exists(self, volid: str) -> bool:
        return self._size(volid) is not None

    def size(self, volid: str) -> int:
        size = self._size(volid)
        return self.volumes.size(volid) if size is None else size

    def grow(self, volid: str, size: int) -> None:
        """Enlarge a volume that is smaller than ``size``."""
        if self.size(volid) < size:
            self.volumes.grow(volid, size)
            del self._sizes[volid]

    def free(self, volid: str) -> None:
        self._sizes.pop(volid, None)
        self.volumes.free(volid)

    def _size(self, volid: str) -> int | None:
        """Cached while the lock is held, since each query may run a storage's tool."""
        if volid not in self._sizes:
            try:
                self._sizes[volid] = self.volumes.size(volid)
            except VolumeMissingError:
                self._sizes[volid] = None
        return self._sizes[volid]

    def _replay(self, pending: Pending, volids: list[str]) -> None:
        if (journal := self.directory.open(JOURNAL)) is None:
            raise DamagedJournalError("it is missing")
        with closing(journal), ExitStack() as stack:
            images: dict[str, Image] = {}
            for change in decode_journal(journal.read, pending.state, len(pending.volumes)):
                if (volid := pending.volumes[change.volume]) not in volids:
                    continue
                if volid not in images:
                    images[volid] = stack.enter_context(self.volumes.open(volid, writable=True))
                if change.data is None:
                    images[volid].zero(change.offset, change.length)
                else:
                    images[volid].write(change.offset, change.data)


def read_record(directory: Directory) -> Record:
    """Load the record; a missing one is empty. Raises StorageError."""
    if (file := directory.open(RECORD)) is None:
        return Record()
    with closing(file):
        data = file.read(-1)
    try:
        return decode_record(data)
    except ValueError as err:
        raise StorageError(
            f"unable to read the replication record '{directory.describe(RECORD)}': {err}. If the guest last"
            " ran on this node, delete the file; otherwise delete the guest's volumes here as well"
        ) from err


def write_record(directory: Directory, record: Record) -> None:
    """Replace the record atomically and durably; an empty one is deleted. Raises StorageError."""
    if record.volumes:
        with closing(directory.create(f"{RECORD}.new")) as file:
            file.write(encode_record(record))
            file.sync()
        directory.rename(f"{RECORD}.new", RECORD)
    else:
        directory.remove(RECORD)
        directory.remove(JOURNAL)
    directory.sync()
