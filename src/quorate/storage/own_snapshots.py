"""Records which snapshots of a replicable volume were created or received by quorate on this node.

Only those follow the sender: they are deleted when it no longer has them. Any other snapshot belongs to an
admin or another tool.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final

from quorate.base.records import Record
from quorate.base.settings import Settings
from quorate.storage.driver import REPLICATION_PREFIX, SnapshotIdentity
from quorate.storage.names import StorageError

VERSION: Final = 1
DIRECTORY: Final = "/var/lib/pve-manager/own-snapshots"
KEPT_PREFIX: Final = "__kept_"
"""Marks a state that has been copied to another volume, with the snapshots before it."""
RESERVED: Final = (REPLICATION_PREFIX, KEPT_PREFIX, "__migration_", "__transfer_")
"""Prefixes of the snapshots that transfers take. They need no record."""


class ForeignSnapshotError(StorageError):
    """A rollback would destroy data that only another tool's snapshot has."""


class OwnSnapshots:
    """The record of the volume at one `Driver.place`. Methods raise StorageError.

    Callers hold the guest's lock, or that of its replica. A damaged record has no snapshots.
    """

    def __init__(self, settings: Settings, place: str) -> None:
        self._place = place
        path = settings.at(DIRECTORY) / hashlib.sha256(place.encode()).hexdigest()[:32]
        self._file = Record(path, StorageError, version=VERSION, mode=0o644)
        self._names, self._ids, self._has_adopted = self._file.read(
            lambda values: (set(values["names"]), set(values["ids"]), bool(values["has_adopted"])),
            if_corrupt=(set[str](), set[str](), True),
        ) or (set(), set(), False)

    def __contains__(self, snapshot: SnapshotIdentity) -> bool:
        return snapshot.name.startswith(RESERVED) or snapshot.name in self._names or snapshot.id in self._ids

    def note_created(self, name: str, *, exists: bool = True) -> None:
        """Call after a snapshot is created or deleted."""
        if not name.startswith(RESERVED) and (name in self._names) != exists:
            self._names ^= {name}
            self._save()

    def adopt(self, present: Sequence[SnapshotIdentity], base: str) -> None:
        """Take over, once, what Proxmox VE or version 0.3 has received: they left no other snapshot there.

        ``present``: oldest first. ``base``: the last one that came from the sender.
        """
        if not self._has_adopted:
            names = [snapshot.name for snapshot in present]
            self._ids.update(snapshot.id for snapshot in present[: names.index(base) + 1])
            self._has_adopted = True
            self._save()

    def note_received(
        self, present: Sequence[SnapshotIdentity], arriving: Iterable[SnapshotIdentity]
    ) -> None:
        """Add the sender's snapshots, and drop those that are gone."""
        ids = self._ids.intersection(each.id for each in present)
        ids.update(each.id for each in arriving if not each.name.startswith(RESERVED))
        names = self._names.intersection(each.name for each in present)
        if (ids, names, True) != (self._ids, self._names, self._has_adopted):
            self._ids, self._names, self._has_adopted = ids, names, True
            self._save()

    def forget(self) -> None:
        """Call once the volume is gone."""
        with suppress(OSError):
            self._file.path.unlink()

    def _save(self) -> None:
        values = {"place": self._place, "names": sorted(self._names), "ids": sorted(self._ids)}
        self._file.write({**values, "has_adopted": self._has_adopted})
