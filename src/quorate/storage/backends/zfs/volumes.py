"""Volumes on ``zfspool``: zvols and file systems directly below one dataset."""

from __future__ import annotations

import re
import shlex
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from quorate.storage.allocation.model import Allocations
from quorate.storage.backends.block import BlockDriver
from quorate.storage.backends.pool_identity import IdentityRecord
from quorate.storage.backends.zfs import (
    datasets as zfs,
    devices as zfs_devices,
    pool as zfs_pool,
    streams as zfs_streams,
)
from quorate.storage.backends.zfs.allocation import measure_datasets
from quorate.storage.backends.zfs.cache_limit import limit_cache
from quorate.storage.backends.zfs.datasets import BASE_SNAPSHOT, Dataset
from quorate.storage.backends.zfs.rewinding import refuse_pinned
from quorate.storage.driver import BACKUP_SNAPSHOT, REPLICATION_PREFIX, Feature, Volume, VolumeInfo
from quorate.storage.location import BlockDevice, Directory, Location
from quorate.storage.names import (
    TREE_IMAGE,
    StorageError,
    VolumeExistsError,
    VolumeInUseError,
    VolumeMissingError,
    VolumeName,
)
from quorate.storage.transfer.flushing import flush_tree

ALIGNMENT: Final = 1 << 20
"""The sizes of zvols are multiples of it, and of their block size."""
SAVED_QUOTA: Final = "pve-storage:refquota"
"""A property of a file system's snapshot; ZFS does not roll back the quota itself."""

_DATASET: Final = re.compile(r"[A-Za-z][A-Za-z0-9_.: -]*(/[A-Za-z0-9_.: -]+)*")
_SUBVOL_OPTIONS: Final = ("-o", "acltype=posixacl", "-o", "xattr=sa")
_MOVE_CHILD: Final = "Move that dataset elsewhere with 'zfs rename'"
_UNITS: Final = {"k": 1 << 10, "m": 1 << 20}


class ZfsVolumes(BlockDriver):
    """Volumes stay accessible while the pool is imported, so there is nothing to deactivate."""

    @property
    def parent(self) -> str:
        """The dataset below which the volumes are."""
        name = str(self.storage.options["pool"])
        if _DATASET.fullmatch(name) is None:
            raise StorageError(f"storage '{self.name}' has an invalid pool '{name}': expected POOL[/DATASET]")
        return name

    @property
    def pool(self) -> str:
        return self.parent.partition("/")[0]

    def on_add(self, secrets: Mapping[str, str]) -> Mapping[str, str]:
        self._identity().forget()  # that of a former storage with this name
        if "mountpoint" in self.storage.options or not self.storage.is_for(self.host.node):
            return {}
        self.activate()
        path = zfs.properties(self.parent, "mountpoint", f"unable to add storage '{self.name}'")["mountpoint"]
        return {"mountpoint": path} if path.startswith("/") else {}

    def on_remove(self) -> None:
        with suppress(StorageError):  # an invalid name has no record
            self._identity().forget()

    def activate(self) -> None:
        what = f"unable to activate storage '{self.name}'"
        remedy = "Export it, and import the right one by its ID"
        self._identity().verify(self._imported_guid(what), f"ZFS pool '{self.pool}'", remedy)
        limit_cache(self.host.settings)
        if self.parent != self.pool and self.parent not in zfs_devices.mounts(self.host).values():
            try:
                zfs.properties(self.parent, "type", what)
            except VolumeMissingError as err:  # which callers would take for a missing volume
                raise StorageError(f"{what}: dataset '{self.parent}' does not exist") from err

    def activate_unattended(self) -> None:
        self.activate()
        zfs_pool.mount_pool(self.parent, f"unable to activate storage '{self.name}'")

    def accept_identity(self) -> None:
        self._identity().write(self._imported_guid(f"unable to accept storage '{self.name}'"))

    def check_writable(self) -> None:
        what, problem = f"unable to query storage '{self.name}'", f"storage '{self.name}' is read-only"
        if zfs_pool.pool_property(self.pool, "readonly", what) == "on":
            raise StorageError(f"{problem}: export pool '{self.pool}', and import it without 'readonly=on'")
        if zfs_pool.is_set_read_only(self.parent, what):
            raise StorageError(f"{problem}: run 'zfs set readonly=off {shlex.quote(self.parent)}'")

    def list_volumes(self, vmid: int | None = None) -> list[Volume]:
        entries: list[Volume] = []
        for dataset in self._children():
            if volume := self._volume_of(dataset):
                entry: Volume = {
                    "volid": self.volid(volume),
                    "content": "rootdir" if volume.format == "subvol" else "images",
                    "format": volume.format,
                    "vmid": volume.owner,
                    "size": dataset.size,
                    "used": dataset.used,
                    "ctime": dataset.created,
                }
                if volume.base is not None:
                    entry["parent"] = f"{volume.base}@{BASE_SNAPSHOT}"
                entries.append(entry)
        return entries

    def allocations(self, volumes: Sequence[Volume], deadline: float) -> Allocations:
        volids = [str(volume["volid"]) for volume in volumes]
        by_dataset = {self._dataset(self.parse_name(each.partition(":")[2])): each for each in volids}
        return measure_datasets(self.parent, by_dataset, max(1.0, deadline - time.monotonic()))

    def volume_name(self, vmid: int, stem: str, form: str) -> VolumeName:
        if form == "subvol":  # the prefix is all that tells a file system from a zvol
            stem = re.sub(r"^base-", "basevol-", re.sub(r"^vm-", "subvol-", stem))
        return super().volume_name(vmid, stem, form)

    def container_format(self, size: int) -> str:
        return "subvol"

    def snapshot_file_system(self, volume: VolumeName, snapshot: str) -> tuple[str, str] | None:
        if volume.format != "subvol":
            return None
        return "zfs", zfs.snapshot_path(self._dataset(volume), snapshot)

    def features(self, volume: VolumeName, snapshot: str | None = None) -> frozenset[Feature]:
        features = {Feature.DIRECT_IO, Feature.IO_URING, Feature.SNAPSHOT}
        if snapshot is None:
            features.add(Feature.COPY)
            features |= {Feature.LINKED_CLONE} if volume.is_base else {Feature.RESIZE, Feature.TEMPLATE}
        elif volume.format == "raw":
            features.add(Feature.TEMPORARY_CLONE)
        return frozenset(features)

    def location(self, volume: VolumeName, snapshot: str | None = None) -> Location:
        suffix = "" if snapshot is None else zfs.snapshot_path("", snapshot)
        if volume.format == "subvol":
            return Directory(self._mountpoint(volume.file + suffix))
        return BlockDevice(zfs_devices.device_path(self._dataset(volume) + suffix))

    def allocate(
        self, vmid: int, size: int, form: str, volume: VolumeName | None = None, *, thin: bool = False
    ) -> VolumeName:
        what = f"unable to allocate a volume on storage '{self.name}'"
        if form == "subvol":
            options = [*_SUBVOL_OPTIONS, "-o", f"refquota={size or 'none'}"]
        else:
            block = str(self.storage.options.get("blocksize", "")).lower()
            block_size = int(block.rstrip("km") or 0) * _UNITS.get(block[-1:], 1)
            options = ["-V", str(_round_up(max(size, 1), block_size))]
            options += ["-b", str(block_size)] if block_size else []
            is_image = volume is not None and TREE_IMAGE.search(self.volid(volume))  # as sparse as its tree
            options += ["-s"] if self._is_sparse() or is_image else []
        return self._create(["create", *options], vmid, form, volume, what)

    def free(self, volume: VolumeName) -> bool:
        dataset, what = self._dataset(volume), f"unable to delete volume '{self.volid(volume)}'"
        try:
            # "destroy -r" deletes the snapshots before it notices that the volume is in use
            self.check_unused(volume)
            self._check_closed(volume, what)
            if dataset in zfs_devices.mounts(self.host).values():
                zfs.change_when_idle(self.host, ["unmount", dataset], what)
            zfs.change_when_idle(self.host, ["destroy", "-r", dataset], what)
        except VolumeMissingError:
            return False
        return True

    def check_unused(self, volume: VolumeName) -> None:
        with suppress(VolumeMissingError):
            dataset = self._dataset(volume)
            if obstacle := self._child_obstacle(volume):
                raise VolumeInUseError(f"volume '{self.volid(volume)}': {obstacle}. {_MOVE_CHILD}")
            self._discard_abandoned_clones(volume)
            pins = zfs.list_pins(dataset, self._reading(volume))
            if clones := sorted(clone for _, clones in pins.values() for clone in clones):
                names = ", ".join(clone.removeprefix(f"{self.parent}/") for clone in clones)
                raise VolumeInUseError(
                    f"base volume '{volume.file}' is still in use by linked clones: {names}"
                )
            if held := [name for name, (holds, _) in pins.items() if holds]:
                raise VolumeInUseError(
                    f"volume '{self.volid(volume)}' has a snapshot with a hold: see"
                    f" 'zfs holds {dataset}@{held[0]}' and 'zfs release'"
                )

    def info(self, volume: VolumeName) -> VolumeInfo:
        try:
            (dataset,) = zfs.list_datasets(self._dataset(volume), self._reading(volume), depth=0)
        except VolumeMissingError as err:
            raise VolumeMissingError(f"volume '{self.volid(volume)}' does not exist") from err
        return VolumeInfo(format=dataset.format, size=dataset.size, used=dataset.used)

    def is_open(self, volume: VolumeName) -> bool:
        what = f"unable to check whether volume '{self.volid(volume)}' is in use"
        return volume.format == "raw" and zfs_devices.is_device_open(self._dataset(volume), what)

    def is_active(self, volume: VolumeName, snapshot: str | None = None) -> bool:
        if volume.format == "subvol":
            return self._dataset(volume) in zfs_devices.mounts(self.host).values()
        return zfs_devices.has_device(self._dataset(volume))

    def activate_volume(self, volume: VolumeName, snapshot: str | None = None) -> Location:
        dataset, what = self._dataset(volume), f"unable to activate volume '{self.volid(volume)}'"
        if snapshot is not None:
            raise self.unsupported(volume, f"opened at snapshot '{snapshot}'")
        if volume.format == "subvol":
            zfs_devices.mount(self.host, dataset, self._mountpoint(volume.file), what)
        else:
            zfs_devices.wait_for_device(self.host, dataset, what)
        return self.location(volume)

    def flush(self, volume: VolumeName) -> None:
        what = f"unable to flush volume '{self.volid(volume)}'"
        zfs_pool.check_responsive(self.host.settings, self.pool, what)
        if volume.format == "raw":
            super().flush(volume)
        elif self.is_active(volume):
            try:
                flush_tree(self._mountpoint(volume.file))
            except OSError as err:
                raise StorageError(f"{what}: {err.strerror}") from err

    def resize(self, volume: VolumeName, size: int) -> None:
        dataset, what = self._dataset(volume), f"unable to resize volume '{self.volid(volume)}'"
        current, key = self.info(volume).size, "refquota"
        if size < current:
            raise StorageError(f"{what}: it has {current} bytes, and shrinking would lose data")
        if volume.format == "raw":
            block_size = int(zfs.properties(dataset, "volblocksize", what)["volblocksize"])
            key, size = "volsize", size if size == current else _round_up(size, block_size)
        if size != current:
            zfs.change(["set", f"{key}={size}", dataset], what)

    def next_free_name(self, vmid: int, form: str) -> VolumeName:
        return self.next_name(self._names(), vmid, form)

    def rename(self, volume: VolumeName, new: VolumeName) -> None:
        what = f"unable to rename volume '{self.volid(volume)}'"
        with self.lock():
            if new.file in self._names():
                raise VolumeExistsError(f"volume '{self.volid(new)}' already exists")
            zfs.change_when_idle(self.host, ["rename", self._dataset(volume), self._dataset(new)], what)
        # Until udev has caught up, the old link leads to this disk, and the new one perhaps to another
        self.activate_volume(new)

    def list_snapshots(self, volume: VolumeName) -> list[str]:
        names = zfs.list_snapshots(self._dataset(volume), self._reading(volume))
        return [name for name in names if name != BASE_SNAPSHOT and not zfs.is_temporary(name)]

    def create_snapshot(self, volume: VolumeName, name: str) -> None:
        what = f"unable to create snapshot '{name}' of volume '{self.volid(volume)}'"
        path = self._own_snapshot(volume, name)
        if name != BACKUP_SNAPSHOT:
            self._check_childless(volume, what)
        saved = ["-o", f"{SAVED_QUOTA}={self.info(volume).size}"] if volume.format == "subvol" else []
        zfs.change(["snapshot", *saved, path], what)

    def delete_snapshot(self, volume: VolumeName, name: str) -> None:
        what = f"unable to delete snapshot '{name}' of volume '{self.volid(volume)}'"
        # Another tool's hold must not stop a job: ZFS then destroys the snapshot once it is released
        deferred = ["-d"] if name.startswith(REPLICATION_PREFIX) else []
        zfs.change(["destroy", *deferred, self._own_snapshot(volume, name)], what)

    def check_snapshot_removal(self, volume: VolumeName, name: str) -> None:
        with suppress(VolumeMissingError):
            what = f"unable to delete snapshot '{name}' of volume '{self.volid(volume)}'"
            refuse_pinned(self._dataset(volume), [name], what)

    def check_rollback(self, volume: VolumeName, name: str) -> None:
        names = zfs_streams.remove_abandoned_snapshots(
            self.host, self._dataset(volume), self._reading(volume)
        )
        if name not in names:
            raise StorageError(f"volume '{self.volid(volume)}' has no snapshot '{name}'")
        if later := [
            each for each in names[names.index(name) + 1 :] if not each.startswith(REPLICATION_PREFIX)
        ]:
            raise StorageError(
                f"can't rollback, '{name}' is not most recent snapshot on '{self.volid(volume)}':"
                f" delete {', '.join(later)} first"
            )
        what = f"can't rollback '{self.volid(volume)}' to '{name}'"
        refuse_pinned(self._dataset(volume), names[names.index(name) + 1 :], what)
        if bookmarks := zfs.bookmarks_after(self._dataset(volume), name, what):
            raise StorageError(f"{what}: it has later bookmarks: run 'zfs destroy' on {', '.join(bookmarks)}")

    def rollback(self, volume: VolumeName, name: str) -> None:
        what = f"unable to roll back to snapshot '{name}' of volume '{self.volid(volume)}'"
        dataset, path = self._dataset(volume), self._own_snapshot(volume, name)
        self.check_rollback(volume, name)
        self._check_closed(volume, what)
        remount = volume.format == "subvol" and self.is_active(volume)
        if remount:  # the kernel would keep cached entries of the discarded state
            zfs.change_when_idle(self.host, ["unmount", dataset], what)
        names = self.list_snapshots(volume)
        for later in names[names.index(name) + 1 :]:
            if later.startswith(REPLICATION_PREFIX):
                self.host.out.line(f"removing replication snapshot '{self.volid(volume)}@{later}'")
                self.delete_snapshot(volume, later)
        zfs.change_when_idle(self.host, ["rollback", path], what)
        if volume.format == "subvol":
            quota = zfs.properties(path, SAVED_QUOTA, what)[SAVED_QUOTA]
            if quota.isdigit():
                zfs.change(["set", f"refquota={int(quota) or 'none'}", dataset], what)
        if remount:
            self.activate_volume(volume)

    def make_base(self, volume: VolumeName) -> VolumeName:
        what = f"unable to convert volume '{self.volid(volume)}' to a base image"
        base = as_base(volume)
        with self.lock():
            names = self._names()
            if base.file not in names:
                self._check_closed(volume, what)
                zfs.change_when_idle(self.host, ["rename", self._dataset(volume), self._dataset(base)], what)
            elif volume.file in names:
                raise VolumeExistsError(f"{what}: volume '{self.volid(base)}' already exists")
            # Otherwise an earlier attempt was interrupted after the rename
        self._seal(self._dataset(base), what)
        return base

    def clone(self, volume: VolumeName, vmid: int, snapshot: str | None = None) -> VolumeName:
        what = f"unable to clone volume '{self.volid(volume)}'"
        self._check_childless(volume, what)
        options: list[str] = []
        if volume.format == "subvol":  # a clone inherits from its parent dataset, not from its origin
            options = [*_SUBVOL_OPTIONS, "-o", f"refquota={self.info(volume).size or 'none'}"]
        arguments = ["clone", *options, zfs.snapshot_path(self._dataset(volume), snapshot or BASE_SNAPSHOT)]
        clone = self._create(arguments, vmid, volume.format, None, what)
        return clone if snapshot else replace(clone, base=volume.file)

    def _discard_abandoned_clones(self, volume: VolumeName) -> None:
        """Destroy those through which a killed process has read a snapshot."""
        for clones in zfs.list_snapshots(self._dataset(volume), self._reading(volume)).values():
            for clone in clones:
                if zfs.is_abandoned(self.host, clone.removeprefix(f"{self.parent}/")):
                    zfs_streams.discard(self.host, clone)

    def _create(
        self, arguments: list[str], vmid: int, form: str, volume: VolumeName | None, what: str
    ) -> VolumeName:
        """Run a subcommand that takes the name of a new dataset as its last argument."""
        with self.lock():
            names = self._names()
            if volume is not None and volume.file in names:
                raise VolumeExistsError(f"volume '{self.volid(volume)}' already exists")
            volume = volume or self.next_name(names, vmid, form)
            if form == "subvol":
                zfs_devices.mount_parents(self.host, self._dataset(volume), what)
            try:
                zfs.change([*arguments, self._dataset(volume)], what)
            except StorageError as err:
                if "successfully created" in str(err):  # "..., but not mounted"
                    self.discard_incomplete(volume)
                raise
        try:
            self.activate_volume(volume)  # scripts open the path right after "pvesm alloc"
        except BaseException:
            self.discard_incomplete(volume)
            raise
        return volume

    def _seal(self, dataset: str, what: str) -> None:
        """Make a dataset a base: read-only, with the snapshot from which it is cloned."""
        zfs.change(["set", "readonly=on", dataset], what)
        if BASE_SNAPSHOT not in zfs.list_snapshots(dataset, what):
            zfs.change(["snapshot", f"{dataset}@{BASE_SNAPSHOT}"], what)

    def _check_closed(self, volume: VolumeName, what: str) -> None:
        if self.is_open(volume):
            raise VolumeInUseError(f"{what}: it is in use: stop the guest or program that has it open")

    def _child_obstacle(self, volume: VolumeName) -> str | None:
        if volume.format != "subvol":
            return None
        dataset = self._dataset(volume)
        for child in zfs.list_datasets(dataset, self._reading(volume), depth=1):
            if child.name != dataset:
                return f"it has the child dataset '{child.name}', which is not part of the volume"
        return None

    def _check_childless(self, volume: VolumeName, what: str) -> None:
        if obstacle := self._child_obstacle(volume):
            raise StorageError(f"{what}: {obstacle}. {_MOVE_CHILD}")

    def _identity(self) -> IdentityRecord:
        return IdentityRecord(self.host, self.name, f"zfs/{self.pool}")

    def _imported_guid(self, what: str) -> str:
        """Import the pool if necessary, and return its GUID."""
        settings = self.host.settings
        if zfs_pool.pool_state(settings, self.pool) is None:
            zfs_pool.import_pool(settings, self.pool, what)
        zfs_pool.check_responsive(settings, self.pool, what)
        return zfs_pool.pool_guid(settings, self.pool, what)

    def _children(self) -> list[Dataset]:
        return zfs.list_datasets(self.parent, f"unable to list storage '{self.name}'", depth=1)

    def _names(self) -> list[str]:
        return [dataset.name.removeprefix(f"{self.parent}/") for dataset in self._children()]

    def _volume_of(self, dataset: Dataset) -> VolumeName | None:
        """Return the volume of a dataset; None if the dataset is not a guest volume."""
        if dataset.name == self.parent:
            return None
        name = dataset.name.removeprefix(f"{self.parent}/")
        parent, _, origin = (dataset.origin or "").rpartition("/")
        base, _, snapshot = origin.partition("@")
        is_linked = (parent, snapshot) == (self.parent, BASE_SNAPSHOT)
        for candidate in (f"{base}/{name}", name) if is_linked else (name,):
            with suppress(StorageError):
                volume = self.parse_name(candidate)
                return volume if volume.format == dataset.format else None
        return None

    def _own_snapshot(self, volume: VolumeName, name: str) -> str:
        if name == BASE_SNAPSHOT or zfs.is_temporary(name):
            raise StorageError(f"the snapshot name '{name}' is reserved")
        return zfs.snapshot_path(self._dataset(volume), name)

    def _dataset(self, volume: VolumeName) -> str:
        return f"{self.parent}/{volume.file}"

    def _mountpoint(self, name: str) -> Path:
        return Path(str(self.storage.options.get("mountpoint", f"/{self.parent}")), name)

    def _is_sparse(self) -> bool:
        return bool(self.storage.options.get("sparse"))

    def _reading(self, volume: VolumeName) -> str:
        return f"unable to read volume '{self.volid(volume)}'"


def as_base(volume: VolumeName) -> VolumeName:
    prefix = "basevol" if volume.format == "subvol" else "base"
    return replace(volume, file=f"{prefix}-{volume.file.partition('-')[2]}", is_base=True)


def _round_up(size: int, block_size: int) -> int:
    unit = max(ALIGNMENT, block_size)
    return -(-size // unit) * unit
