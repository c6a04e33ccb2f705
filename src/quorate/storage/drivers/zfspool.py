"""The driver for ``zfspool``: adds the ``zfs`` stream to `ZfsVolumes`."""

from __future__ import annotations

import os
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from quorate.storage.driver import SnapshotIdentity, Transfer
from quorate.storage.drivers import zfs_datasets as zfs, zfs_streams
from quorate.storage.drivers.zfs_volumes import ZfsVolumes, as_base
from quorate.storage.names import (
    StorageError,
    VolumeExistsError,
    VolumeName,
)
from quorate.storage.room import require_room_for_copy


class ZfsPoolDriver(ZfsVolumes):
    """Snapshots travel in the ``zfs`` stream; the current state of a zvol also in the raw ones."""

    def export_formats(self, volume: VolumeName, transfer: Transfer) -> tuple[str, ...]:
        return (*_native_formats(volume, transfer), *super().export_formats(volume, transfer))

    def import_formats(self, volume: VolumeName, transfer: Transfer) -> tuple[str, ...]:
        return (*_native_formats(volume, transfer), *super().import_formats(volume, transfer))

    def export_volume(self, volume: VolumeName, form: str, out: int, transfer: Transfer) -> None:
        if form == zfs_streams.FORMAT:
            what = f"unable to export volume '{self.volid(volume)}'"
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
            zfs_streams.receive_increment(self.host, self._dataset(volume), source, transfer, excluded, what)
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
                zfs.change_when_idle(self.host, ["rename", temporary, self._dataset(target)], what)
        if target.file != volume.file:
            text = f"volume '{self.volid(volume)}' already exists - importing with a different name"
            self.host.out.error(text)
        return self._volume_of(dataset._replace(name=self._dataset(target))) or target

    def replication_format(self, volume: VolumeName) -> str | None:
        return zfs_streams.FORMAT if volume.base is None else None

    def place(self, volume: VolumeName) -> str:
        return self._dataset(volume)

    def identify_snapshots(self, volume: VolumeName) -> list[SnapshotIdentity]:
        snapshots = zfs.identify_snapshots(self._dataset(volume), self._reading(volume))
        return [snapshot for snapshot in snapshots if not zfs.is_temporary(snapshot.name)]

    def is_modified(self, volume: VolumeName) -> bool:
        return zfs.properties(self._dataset(volume), "written", self._reading(volume))["written"] != "0"

    def revert(self, volume: VolumeName, name: str) -> None:
        what = f"unable to roll back to snapshot '{name}' of volume '{self.volid(volume)}'"
        dataset = self._dataset(volume)
        if list(zfs.list_snapshots(dataset, what))[-1:] == [name] and not self.is_modified(volume):
            return
        self._check_closed(volume, what)
        if volume.format == "subvol" and self.is_active(volume):  # also fails if a container uses it
            zfs.change_when_idle(self.host, ["unmount", dataset], what)
        zfs.change_when_idle(self.host, ["rollback", "-r", zfs.snapshot_path(dataset, name)], what)

    def duplicate(self, volume: VolumeName, new: VolumeName) -> None:
        """A full copy: a clone would keep the volume from being rolled back or deleted."""
        what = f"unable to copy volume '{self.volid(volume)}'"
        size = int(zfs.properties(self._dataset(volume), "referenced", what)["referenced"])
        require_room_for_copy(
            self.name, size, int(zfs.properties(self.parent, "available", what)["available"])
        )
        reader, writer = os.pipe()

        def send() -> None:
            try:
                zfs_streams.send(self.host, self._dataset(volume), writer, Transfer(), what)
            finally:
                os.close(writer)

        with ThreadPoolExecutor(1) as pool:
            sending = pool.submit(send)
            try:
                self.import_volume(new, zfs_streams.FORMAT, reader, Transfer())
            finally:
                os.close(reader)
            sending.result()

    def room_for_writes(self, volumes: Sequence[VolumeName]) -> int:
        found = (zfs.properties(self._dataset(each), "available", self._reading(each)) for each in volumes)
        return min(int(values["available"]) for values in found)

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
