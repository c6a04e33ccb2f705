"""The driver for ``zfspool``: adds the ``zfs`` stream to `ZfsVolumes`."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from quorate.storage.backends.zfs import (
    changes,
    datasets as zfs,
    devices as zfs_devices,
    increments as zfs_increments,
    streams as zfs_streams,
)
from quorate.storage.backends.zfs.rewinding import plan_rewind, rewind
from quorate.storage.backends.zfs.volumes import ZfsVolumes, as_base
from quorate.storage.driver import SnapshotIdentity, Transfer
from quorate.storage.names import (
    StorageError,
    VolumeExistsError,
    VolumeName,
)
from quorate.storage.own_snapshots import RESERVED, OwnSnapshots
from quorate.storage.replicas import clusters
from quorate.storage.replicas.clusters import CLUSTER, Ranges
from quorate.storage.replicas.raw_file import open_raw
from quorate.storage.room import require_room_for_copy
from quorate.storage.transfer.streams import naming_errors


class ZfsPoolDriver(ZfsVolumes):
    """Snapshots are sent in the ``zfs`` stream; the current state of a zvol also in the raw ones."""

    def export_formats(self, volume: VolumeName, transfer: Transfer) -> tuple[str, ...]:
        return (*_native_formats(volume, transfer), *super().export_formats(volume, transfer))

    def import_formats(self, volume: VolumeName, transfer: Transfer) -> tuple[str, ...]:
        return (*_native_formats(volume, transfer), *super().import_formats(volume, transfer))

    def export_volume(self, volume: VolumeName, form: str, out: int, transfer: Transfer) -> None:
        if form == zfs_streams.FORMAT:
            what = f"unable to export volume '{self.volid(volume)}'"
            self._check_childless(volume, what)
            zfs_streams.send(self.host, self._dataset(volume), out, transfer, what)
        else:
            super().export_volume(volume, form, out, transfer)

    def import_volume(
        self, volume: VolumeName, form: str, source: int, transfer: Transfer, *, allow_rename: bool = False
    ) -> VolumeName:
        if form != zfs_streams.FORMAT:
            return super().import_volume(volume, form, source, transfer, allow_rename=allow_rename)
        what = f"unable to import volume '{self.volid(volume)}'"
        is_zvol = volume.format == "raw"
        # Encryption, location and reservation follow this storage, not the sender's
        excluded = ["encryption", *(() if is_zvol else ("mountpoint", "sharenfs", "sharesmb"))]
        if is_zvol and (transfer.base is None or self._is_sparse()):
            excluded.append("refreservation")
        if transfer.base is not None:
            self._check_closed(volume, what)
            zfs_increments.receive_increment(
                self.host, self._dataset(volume), source, transfer, excluded, what
            )
            if is_zvol and not self._is_sparse():
                self._reserve(volume)
            return volume
        self._import_name(volume, allow_rename)  # fail before the transfer
        with zfs_streams.received(self.host, self.parent, source, excluded, what) as temporary:
            (dataset,) = zfs.list_datasets(temporary, what, depth=0)
            if dataset.format != volume.format:
                raise StorageError(f"{what}: the stream has a volume of format '{dataset.format}'")
            zfs_streams.check_snapshot(temporary, transfer.snapshot, what)
            if volume.is_base:
                self._seal(temporary, what)
            elif is_zvol and not self._is_sparse():
                zfs.change(["set", "refreservation=auto", temporary], what)
            with self.lock():
                target = self._import_name(volume, allow_rename)
                own = OwnSnapshots(self.host.settings, self._dataset(target))
                own.note_received((), zfs.identify_snapshots(temporary, what))
                zfs.change_when_idle(self.host, ["rename", temporary, self._dataset(target)], what)
        if target.file != volume.file:
            text = f"volume '{self.volid(volume)}' already exists - importing with a different name"
            self.host.out.error(text)
        return self._volume_of(dataset._replace(name=self._dataset(target))) or target

    def replication_format(self, volume: VolumeName) -> str | None:
        return zfs_streams.FORMAT if volume.base is None else None

    def snapshot_stream_obstacle(self, volume: VolumeName) -> str | None:
        if zfs.properties(self._dataset(volume), "encryption", self._reading(volume))["encryption"] == "off":
            return self._child_obstacle(volume)
        return "it is encrypted, and ZFS sends its snapshots only with a key that the target does not have"

    def place(self, volume: VolumeName) -> str:
        return self._dataset(volume)

    def identify_snapshots(self, volume: VolumeName) -> list[SnapshotIdentity]:
        snapshots = zfs.identify_snapshots(self._dataset(volume), self._reading(volume))
        return [snapshot for snapshot in snapshots if not zfs.is_temporary(snapshot.name)]

    def is_modified(self, volume: VolumeName) -> bool:
        return zfs.properties(self._dataset(volume), "written", self._reading(volume))["written"] != "0"

    def unchanged_since(self, snapshots: Mapping[VolumeName, str]) -> dict[VolumeName, str]:
        datasets = {self._dataset(volume): volume for volume in snapshots}
        wanted = {dataset: snapshots[volume] for dataset, volume in datasets.items()}
        found = zfs.unchanged_since(wanted, f"unable to read storage '{self.name}'")
        return {datasets[dataset]: guid for dataset, guid in found.items()}

    def revert(self, volume: VolumeName, name: str) -> None:
        what = f"unable to roll back to snapshot '{name}' of volume '{self.volid(volume)}'"
        dataset = self._dataset(volume)
        if list(zfs.list_snapshots(dataset, what))[-1:] == [name] and not self.is_modified(volume):
            return
        self._check_closed(volume, what)
        if volume.format == "subvol" and self.is_active(volume):  # also fails if a container uses it
            zfs.change_when_idle(self.host, ["unmount", dataset], what)
        rewind(self.host, dataset, name, what)

    def check_revert(self, volume: VolumeName, name: str) -> None:
        what = f"unable to roll back to snapshot '{name}' of volume '{self.volid(volume)}'"
        plan_rewind(self.host, self._dataset(volume), name, what)

    def duplicate(self, volume: VolumeName, new: VolumeName) -> None:
        """A full copy: a clone would keep the volume from being rolled back or deleted.

        It has the snapshots too if another tool has taken one that a replication run could roll away.
        """
        what = f"unable to copy volume '{self.volid(volume)}'"
        transfer = Transfer(with_snapshots=self._has_new_foreign_snapshots(volume))
        sizes = zfs.properties(self._dataset(volume), "referenced,usedbysnapshots", what)
        size = int(sizes["referenced"]) + int(sizes["usedbysnapshots"]) * transfer.with_snapshots
        require_room_for_copy(
            self.name, size, int(zfs.properties(self.parent, "available", what)["available"])
        )
        reader, writer = os.pipe()

        def send() -> None:
            try:
                zfs_streams.send(self.host, self._dataset(volume), writer, transfer, what)
            finally:
                os.close(writer)

        with ThreadPoolExecutor(1) as pool:
            sending = pool.submit(send)
            try:
                self.import_volume(new, zfs_streams.FORMAT, reader, transfer)
            finally:
                os.close(reader)
            sending.result()
        for name in self.list_snapshots(new) if transfer.with_snapshots else ():
            if name.startswith(RESERVED):  # with them it would look like a replica
                self.delete_snapshot(new, name)

    def data_ranges(self, volume: VolumeName, snapshot: str | None, size: int) -> Iterable[tuple[int, int]]:
        if snapshot is None:
            return [(0, size)]
        return changes.data_ranges(self.host, self._dataset(volume), snapshot, self._reading(volume))

    def changed_ranges(self, volume: VolumeName, old: str, new: str) -> Ranges:
        return changes.changed_ranges(self.host, self._dataset(volume), old, new, self._reading(volume))

    @contextmanager
    def opened_snapshot(self, volume: VolumeName, name: str) -> Iterator[Path]:
        """Through a clone: ``snapdev`` would show every snapshot to udev and LVM."""
        what = f"unable to open snapshot '{name}' of volume '{self.volid(volume)}'"
        self._discard_abandoned_clones(volume)
        with zfs.temporary_name(self.host) as temporary:
            clone, options = f"{self.parent}/{temporary}", ["-o", "readonly=on", "-o", "volmode=dev"]
            try:
                zfs.change(["clone", *options, self._own_snapshot(volume, name), clone], what)
                zfs_devices.wait_for_device(self.host, clone, what)
                yield zfs_devices.device_path(clone)
            finally:
                zfs_streams.discard(self.host, clone)

    def restore(self, volume: VolumeName, name: str) -> None:
        """A rollback would destroy the later snapshots, so this writes back what has changed."""
        dataset = self._dataset(volume)
        what = f"unable to return volume '{self.volid(volume)}' to snapshot '{name}'"
        self._check_closed(volume, what)
        zfs_streams.remove_abandoned_snapshots(self.host, dataset, what)
        with zfs.temporary_name(self.host) as present:
            try:
                zfs.change(["snapshot", f"{dataset}@{present}"], what)
                changed = self.changed_ranges(volume, name, present)
            finally:
                zfs_streams.discard(self.host, f"{dataset}@{present}")
        size = self.info(volume).size
        with self.opened_snapshot(volume, name) as path, naming_errors(self.volid(volume)):
            with open_raw(path) as source, open_raw(self.map_volume(volume), os.O_WRONLY) as target:
                for offset in (each for each in clusters.offsets(changed) if each < size):
                    target.write(offset, source.read(offset, min(CLUSTER, size - offset)))
            self.flush(volume)

    def room_for_writes(self, volumes: Sequence[VolumeName]) -> int:
        found = (zfs.properties(self._dataset(each), "available", self._reading(each)) for each in volumes)
        return min(int(values["available"]) for values in found)

    def _has_new_foreign_snapshots(self, volume: VolumeName) -> bool:
        snapshots, own = self.identify_snapshots(volume), OwnSnapshots(self.host.settings, self.place(volume))
        if self.replication_format(volume) is None or self.snapshot_stream_obstacle(volume) is not None:
            return False
        first = next((at for at, each in enumerate(snapshots) if each in own), 0)
        return any(each not in own for each in snapshots[first:])

    def _reserve(self, volume: VolumeName) -> None:
        """A reservation that was once set on this node does not grow with the zvol."""
        dataset, what = self._dataset(volume), f"unable to reserve space for volume '{self.volid(volume)}'"
        try:
            values = zfs.properties(dataset, "volsize,refreservation", what)
            if int(values["refreservation"]) < int(values["volsize"]):
                zfs.change(["set", "refreservation=auto", dataset], what)
        except StorageError as err:  # the data is complete, and the next stream tries again
            self.host.out.error(str(err))

    def _import_name(self, volume: VolumeName, allow_rename: bool) -> VolumeName:
        assert volume.owner is not None
        names = self._names()
        if volume.file not in names:
            return volume
        if not allow_rename:
            raise VolumeExistsError(f"volume '{self._dataset(volume)}' already exists")
        free = self.next_name(names, volume.owner, volume.format)
        return as_base(free) if volume.is_base else free


def _native_formats(volume: VolumeName, transfer: Transfer) -> tuple[str, ...]:
    if transfer.base is not None:
        return () if transfer.snapshot is None else (zfs_streams.FORMAT,)
    # The history of a linked clone starts in its base, which the target lacks
    return () if transfer.with_snapshots and volume.base is not None else (zfs_streams.FORMAT,)
