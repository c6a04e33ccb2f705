"""Keeps replication records accurate across all volume operations. `Storages` calls it for every access.

For a volume of a guest that has no record on this node, each call costs up to three ``stat``s.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from quorate.cfs.errors import CfsError
from quorate.cfs.guest_records.table import LOOSE_VOLUMES
from quorate.node.host import Host
from quorate.storage.driver import Driver
from quorate.storage.identity.name_uses import note_new_use
from quorate.storage.names import StorageError, guest_of
from quorate.storage.replicas.paths import has_record
from quorate.storage.replicas.write_token import has_token, take_token

if TYPE_CHECKING:
    from quorate.storage.replicas.store import Store


class ReplicaGuard:
    """Methods raise StorageError."""

    def __init__(self, host: Host, driver_of: Callable[[str], Driver]) -> None:
        self._host, self._driver_of = host, driver_of

    def before_use(self, volid: str, *, writes: bool) -> None:
        """Finish an interrupted update of the guest's replica, and refuse an unfinished first copy."""
        vmid, storage = guest_of(volid), volid.partition(":")[0]
        if writes and vmid and has_token(self._host, vmid) and self._driver_of(storage).storage.shared:
            take_token(self._host, vmid)
        with self._locked(volid) as (store, names):
            if store is not None:
                (store.claim if writes else store.require_complete)(names)

    @contextmanager
    def using(self, volid: str, *, writes: bool) -> Iterator[None]:
        """Like `before_use`; a replication run that overlaps the writes is not trusted afterwards."""
        self.before_use(volid, writes=writes)
        try:
            yield
        finally:
            if writes:
                self.before_use(volid, writes=True)

    @contextmanager
    def preserving(self, volid: str) -> Iterator[None]:
        """Wrap what changes an image's file but not its content, such as growing it or taking a snapshot.

        That also holds if it fails halfway, as on a full storage.
        """
        with self._locked(volid) as (store, names):
            if store is None:
                yield
                return
            store.require_complete(names)
            entries = {name: entry for name in names if (entry := store.entry(name)) and entry.states}
            try:
                yield
            except StorageError:
                with suppress(StorageError, OSError):  # the first error says more
                    store.update(store.flushed(entries))
                raise
            store.update(store.flushed(entries))

    def forget(self, volid: str, *, keep_owner: bool = False) -> str:
        """Remove the records of a volume that was deleted or has just been created; return ``volid``."""
        vmid, cfs = guest_of(volid), self._host.cfs
        note_new_use(self._host.settings, volid)
        if not keep_owner and vmid is not None and cfs.exists(LOOSE_VOLUMES.at(vmid)):
            from quorate.cfs.guest_records.loose_volumes import forget_loose

            with suppress(CfsError):  # the node's next search corrects the record
                forget_loose(cfs, vmid, self._host.node, volid)
        with self._locked(volid, recover=False) as (store, names):
            if store is not None:
                store.update(dict.fromkeys(names))
        return volid

    @contextmanager
    def _locked(self, volid: str, *, recover: bool = True) -> Iterator[tuple[Store | None, list[str]]]:
        """Yield the guest's store and the record's names for the volume, with or without a base image."""
        vmid = guest_of(volid)
        if vmid is None or not has_record(self._host.settings, vmid):
            yield None, []
            return
        from quorate.storage.replicas.local import open_store  # loads libnbd's declarations

        store = open_store(self._host, vmid, self._driver_of)
        with store.locked(recover=recover) as record:
            yield store, [name for name in record.volumes if _image(name) == _image(volid)]


def _image(volid: str) -> tuple[str, str]:
    storage, _, name = volid.partition(":")
    return storage, name.rpartition("/")[2]
