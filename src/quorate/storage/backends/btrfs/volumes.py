"""Volumes on ``btrfs``: a directory storage whose raw disks and container trees are subvolumes.

``100/vm-100-disk-0.raw`` is ``images/100/vm-100-disk-0/disk.raw``; its snapshot X is ``vm-100-disk-0@X``.
Everything else, including qcow2 and vmdk files, is handled as on a ``dir`` storage.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

from quorate.storage.backends.btrfs import nested, subvolumes
from quorate.storage.backends.btrfs.streams import CURRENT_STATE, FORMAT, SNAPSHOT_NAME
from quorate.storage.backends.disk_names import free_disk_name
from quorate.storage.backends.files.directory import DirectoryDriver
from quorate.storage.backends.files.inner_mounts import check_no_inner_mounts
from quorate.storage.backends.files.mount_points import nearest_existing
from quorate.storage.driver import BACKUP_SNAPSHOT, Feature, SnapshotIdentity
from quorate.storage.location import Directory, File, Location
from quorate.storage.names import (
    StorageError,
    VolumeExistsError,
    VolumeInUseError,
    VolumeName,
    parse_name,
)
from quorate.storage.replicas.paths import remove_staging
from quorate.storage.transfer.flushing import flush_directory, flush_tree
from quorate.storage.volumes import SUBVOLUME_IMAGE as IMAGE


class BtrfsVolumes(DirectoryDriver):
    """New volumes are built in a staging directory and renamed, so incomplete data never has a name."""

    def on_add(self, secrets: Mapping[str, str]) -> Mapping[str, str]:
        if self.storage.is_for(self.host.node) and "images" in self.storage.content.split(","):
            existing = nearest_existing(self.directory.root)
            if not subvolumes.is_btrfs(existing):
                self.host.out.warning(
                    f"'{self.directory.root}' is not a btrfs file system:"
                    f" storage '{self.name}' cannot hold disks"
                    " until one is mounted there"
                )
        return super().on_add(secrets)

    def activate_unattended(self) -> None:
        root = self.directory.root
        if not subvolumes.is_btrfs(nearest_existing(root)) and not (root.is_dir() and any(root.iterdir())):
            raise StorageError(
                f"unable to activate storage '{self.name}' - no btrfs file system is mounted at '{root}'"
            )
        super().activate_unattended()

    def features(self, volume: VolumeName, snapshot: str | None = None) -> frozenset[Feature]:
        features = set(super().features(volume, snapshot))
        if volume.content == "images" and not (volume.format == "raw" and self._nocow()):
            # A guest may change a buffer while it is written, and the checksum is then wrong
            features.remove(Feature.DIRECT_IO)
        if in_subvolume(volume):
            features |= {Feature.SNAPSHOT, Feature.COPY, Feature.LINKED_CLONE}
            if volume.is_base:
                features -= {Feature.RESIZE, Feature.RESIZE_BY_QEMU}
            elif snapshot is None:
                features.add(Feature.TEMPLATE)
        return frozenset(features)

    def location(self, volume: VolumeName, snapshot: str | None = None) -> Location:
        if not in_subvolume(volume):
            return super().location(volume, snapshot)
        path = self._subvolume(volume, snapshot)
        return File(path / IMAGE) if volume.format == "raw" else Directory(path)

    def activate_volume(self, volume: VolumeName, snapshot: str | None = None) -> Location:
        if snapshot is not None and snapshot != BACKUP_SNAPSHOT:
            what = f"unable to open snapshot '{snapshot}' of volume '{self.volid(volume)}'"
            self._check_complete(volume, snapshot, what)
        return super().activate_volume(volume, snapshot)

    def allocate(
        self, vmid: int, size: int, form: str, volume: VolumeName | None = None, *, thin: bool = False
    ) -> VolumeName:
        what = f"unable to allocate a volume on storage '{self.name}'"
        if form not in ("raw", "subvol"):
            self._check_file_system(what)
            return super().allocate(vmid, size, form, volume, thin=thin)
        if size and form == "subvol":
            raise StorageError(
                "btrfs quotas are currently not supported, use an unsized subvolume or a raw file"
            )
        with self._staging(what) as staging:
            path = self._create_empty(staging, form, what)
            if form == "raw":
                self.images.create_image(path, form, size, thin=thin)
            with self.lock():
                return self._publish(staging / "new", volume or self._next_name(vmid, form))

    def free(self, volume: VolumeName) -> bool:
        if not in_subvolume(volume):
            return super().free(volume)
        path, what = self._subvolume(volume), f"unable to delete volume '{self.volid(volume)}'"
        with _failing(what):
            existed = path.exists()
            for each in (path, *self._snapshot_paths(volume)):
                check_no_inner_mounts(self.volid(volume), each)
            self._remove_staging(volume)
            # Snapshots first: if this is interrupted, the volume is still listed and can be deleted again
            subvolumes.delete(self._snapshot_paths(volume), what)
            subvolumes.delete_nested(path, what)
            subvolumes.delete([path] if existed else [], what)
            with self.lock(), suppress(OSError):  # the guest has other volumes
                path.parent.rmdir()
        return existed

    def next_free_name(self, vmid: int, form: str) -> VolumeName:
        return self._next_name(vmid, form)

    def rename(self, volume: VolumeName, new: VolumeName) -> None:
        if not in_subvolume(volume):
            super().rename(volume, new)
            return
        what = f"unable to rename volume '{self.volid(volume)}'"
        with _failing(what), self.lock():
            if self._snapshot_paths(volume):
                raise StorageError(f"{what}: it has snapshots, delete them first")
            old = self._existing(volume)
            self._remove_staging(volume)
            self._publish(old, new)
            flush_directory(old.parent)
            with suppress(OSError):  # the former owner has other volumes
                old.parent.rmdir()

    def list_snapshots(self, volume: VolumeName) -> list[str]:
        if not in_subvolume(volume):
            return super().list_snapshots(volume)
        self.info(volume)
        with _failing(f"unable to list the snapshots of volume '{self.volid(volume)}'"):
            paths = list(filter(subvolumes.is_subvolume, self._snapshot_paths(volume)))
            paths.sort(key=lambda path: subvolumes.describe(path).id)
        return [path.name.partition("@")[2] for path in paths]

    def create_snapshot(self, volume: VolumeName, name: str) -> None:
        if not in_subvolume(volume):
            super().create_snapshot(volume, name)
            return
        what = f"unable to create snapshot '{name}' of volume '{self.volid(volume)}'"
        if name == CURRENT_STATE:
            raise StorageError(f"{what}: that name is reserved")
        self._check_file_system(what)
        if name != BACKUP_SNAPSHOT:
            self._check_flat(volume, what)
        subvolumes.snapshot(self._existing(volume), self._subvolume(volume, name), what, read_only=True)

    def delete_snapshot(self, volume: VolumeName, name: str) -> None:
        if not in_subvolume(volume):
            super().delete_snapshot(volume, name)
            return
        what = f"unable to delete snapshot '{name}' of volume '{self.volid(volume)}'"
        with _failing(what):
            subvolumes.delete([self._existing(volume, name)], what)

    def check_rollback(self, volume: VolumeName, name: str) -> None:
        super().check_rollback(volume, name)
        if volume.format == "subvol":
            what = f"unable to roll back to snapshot '{name}' of volume '{self.volid(volume)}'"
            with _failing(what):
                check_no_inner_mounts(self.volid(volume), self._subvolume(volume))
            self._check_complete(volume, name, what)  # later subvolumes are discarded like any later file

    def check_revert(self, volume: VolumeName, name: str) -> None:
        self._check_flat(volume, f"unable to roll back to snapshot '{name}' of volume '{self.volid(volume)}'")

    def revert(self, volume: VolumeName, name: str) -> None:
        self.check_revert(volume, name)
        super().revert(volume, name)

    def rollback(self, volume: VolumeName, name: str) -> None:
        if not in_subvolume(volume):
            super().rollback(volume, name)
            return
        what = f"unable to roll back to snapshot '{name}' of volume '{self.volid(volume)}'"
        self._check_closed(volume, what)
        if volume.format == "subvol":
            self.check_rollback(volume, name)
        with self._staging(what) as staging:
            subvolumes.snapshot(self._existing(volume, name), staging / "new", what, read_only=False)
            self._replace(volume, staging / "new", what)

    def replication_format(self, volume: VolumeName) -> str | None:
        return FORMAT if in_subvolume(volume) and not volume.is_base else None

    def snapshot_stream_obstacle(self, volume: VolumeName) -> str | None:
        return self._nested_obstacle(volume)

    def place(self, volume: VolumeName) -> str:
        return str(self._subvolume(volume).resolve())

    def identify_snapshots(self, volume: VolumeName) -> list[SnapshotIdentity]:
        identities = []
        with _failing(f"unable to list the snapshots of volume '{self.volid(volume)}'"):
            for name in self.list_snapshots(volume):
                subvolume = subvolumes.describe(self._subvolume(volume, name))
                identities.append(SnapshotIdentity(name, subvolume.identity, subvolume.created))
        return identities

    def is_modified(self, volume: VolumeName) -> bool:
        names = self.list_snapshots(volume)
        with _failing(f"unable to read volume '{self.volid(volume)}'"):
            changed = subvolumes.describe(self._subvolume(volume)).changed
            return self._nested_obstacle(volume) is not None or all(
                subvolumes.describe(self._subvolume(volume, name)).changed != changed for name in names
            )

    def unchanged_since(self, snapshots: Mapping[VolumeName, str]) -> dict[VolumeName, str]:
        def unchanged() -> Iterator[tuple[VolumeName, str]]:
            for volume, name in snapshots.items():
                with suppress(OSError):  # the volume or its snapshot is missing
                    snapshot = subvolumes.describe(self._subvolume(volume, name))
                    is_equal = subvolumes.describe(self._subvolume(volume)).changed == snapshot.changed
                    if is_equal and self._nested_obstacle(volume) is None:
                        yield volume, snapshot.identity

        if next(unchanged(), None) is None:
            return {}
        with _failing(f"unable to flush storage '{self.name}'"):
            flush_tree(
                self.directory.place("images")
            )  # a change shows only once its transaction is committed
        return dict(unchanged())

    def make_base(self, volume: VolumeName) -> VolumeName:
        if not in_subvolume(volume):
            return super().make_base(volume)
        base, what = as_base(volume), f"unable to convert volume '{self.volid(volume)}' to a base image"
        self._check_file_system(what)
        self._check_closed(volume, what)
        old, new = self._subvolume(volume), self._subvolume(base)
        with _failing(what):
            self._remove_staging(volume)
            with self.lock():
                if not new.exists():
                    subvolumes.rename(self._existing(volume), new)
                elif old.exists():
                    raise VolumeExistsError(f"{what}: volume '{self.volid(base)}' already exists")
                # Otherwise an earlier attempt was interrupted after the rename
                for path in self._snapshot_paths(volume):
                    subvolumes.rename(path, self._subvolume(base, path.name.partition("@")[2]))
            subvolumes.set_read_only(new, what)
        return base

    def clone(self, volume: VolumeName, vmid: int, snapshot: str | None = None) -> VolumeName:
        what = f"unable to clone volume '{self.volid(volume)}'"
        if not in_subvolume(volume):
            self._check_file_system(what)
            return super().clone(volume, vmid, snapshot)
        if snapshot is not None:
            self._check_complete(volume, snapshot, what)
        elif obstacle := self._nested_obstacle(volume):
            raise StorageError(f"{what}: {obstacle}. Create a full clone with '--full 1'")
        with self._staging(what) as staging:
            subvolumes.snapshot(self._existing(volume, snapshot), staging / "new", what, read_only=False)
            with self.lock():
                return self._publish(staging / "new", self._next_name(vmid, volume.format))

    def duplicate(self, volume: VolumeName, new: VolumeName) -> None:
        if not in_subvolume(volume):
            super().duplicate(volume, new)
            return
        what = f"unable to copy volume '{self.volid(volume)}'"
        self._check_flat(volume, what)
        with self._staging(what) as staging:
            subvolumes.snapshot(self._existing(volume), staging / "new", what, read_only=False)
            with self.lock():
                self._publish(staging / "new", new)

    def _remove_staging(self, volume: VolumeName) -> None:
        if volume.format == "raw":
            remove_staging(self._subvolume(volume) / IMAGE)

    def _create_empty(self, staging: Path, form: str, what: str) -> Path:
        """Create ``staging/new``; return its empty image file, or itself for a container's tree."""
        path = staging / "new"
        subvolumes.create(path, what)
        if form == "subvol":
            return path
        if self._nocow():
            subvolumes.disable_cow(path)
        (path / IMAGE).touch(mode=0o640)
        return path / IMAGE

    def _publish(self, staged: Path, volume: VolumeName) -> VolumeName:
        """Give a complete subvolume its name. Hold the lock."""
        self._check_free(volume)
        path = self._subvolume(volume)
        path.parent.mkdir(mode=0o750, exist_ok=True)
        nested.remove_placeholders(staged)
        subvolumes.rename(staged, path)
        flush_directory(path.parent.parent)
        return volume

    def _replace(self, volume: VolumeName, staged: Path, what: str) -> None:
        if volume.is_base:
            raise StorageError(f"{what}: a base image cannot be changed")
        check_no_inner_mounts(self.volid(volume), self._subvolume(volume))
        nested.remove_placeholders(staged)
        subvolumes.rename(staged, self._existing(volume), exchange=True)
        with suppress(OSError, StorageError):  # the volume is replaced; `staging` reports what remains
            subvolumes.delete_nested(staged, what)

    def _nested_obstacle(self, volume: VolumeName, older_than: int | None = None) -> str | None:
        if volume.format != "subvol":
            return None
        path = self._subvolume(volume)
        with _failing(f"unable to list the subvolumes in volume '{self.volid(volume)}'"):
            return nested.obstacle(path, older_than=older_than) if subvolumes.is_subvolume(path) else None

    def _check_complete(self, volume: VolumeName, snapshot: str, what: str) -> None:
        """Refuse a snapshot that was taken, by another tool or release, of a volume with subvolumes."""
        with _failing(what):
            if volume.format == "subvol" and subvolumes.is_subvolume(
                path := self._subvolume(volume, snapshot)
            ):
                self._check_flat(volume, what, subvolumes.describe(path).id)

    def _check_flat(self, volume: VolumeName, what: str, older_than: int | None = None) -> None:
        """Refuse a volume with nested subvolumes. ``older_than``: only those before this snapshot ID."""
        if obstacle := self._nested_obstacle(volume, older_than):
            raise StorageError(
                f"{what}: {obstacle}. Replace that subvolume with a plain directory, or move it out of"
                " the volume"
            )

    def _next_name(self, vmid: int, form: str) -> VolumeName:
        taken = [name.partition("@")[0] for name in _entries(self.directory.place("images") / str(vmid))]
        name = free_disk_name(self.host, self.name, taken, vmid, form)
        return parse_name(f"{vmid}/{name}")

    def _check_free(self, volume: VolumeName) -> None:
        if self._subvolume(volume).exists():
            raise VolumeExistsError(f"volume '{self.volid(volume)}' already exists")
        if self._snapshot_paths(volume):  # a rollback would reveal an earlier guest's data
            raise VolumeExistsError(
                f"snapshots of a former volume '{self.volid(volume)}' exist: delete them with 'pvesm free'"
            )

    def _check_closed(self, volume: VolumeName, what: str) -> None:
        if self.is_open(volume):
            raise VolumeInUseError(f"{what}: it is in use: stop the guest or program that has it open")

    def _check_file_system(self, what: str) -> None:
        """Only disks need btrfs; released versions keep ISO images and the like on any file system."""
        images = self.directory.place("images")
        with _failing(what):
            if not subvolumes.is_btrfs(images if images.exists() else self.directory.root):
                raise StorageError(
                    f"{what}: '{self.directory.root}' is not a btrfs file system: mount one there, or use a"
                    " storage of type 'dir'"
                )

    @contextmanager
    def _staging(self, what: str) -> Iterator[Path]:
        self._check_file_system(what)
        with _failing(what), subvolumes.staging(self, self.directory.place("images"), what) as directory:
            yield directory

    def _subvolume(self, volume: VolumeName, snapshot: str | None = None) -> Path:
        path = self.directory.place("images") / volume.file
        if volume.format == "raw":
            path = path.with_suffix("")
            if path.suffix in (".qcow2", ".vmdk", ".subvol"):
                raise StorageError(f"illegal name '{volume.id}': '{path.name}' would be another volume")
        if snapshot is None:
            return path
        if SNAPSHOT_NAME.fullmatch(snapshot) is None:
            raise StorageError(f"invalid snapshot name '{snapshot}': use letters, digits and '_.:-'")
        return path.with_name(f"{path.name}@{snapshot}")

    def _existing(self, volume: VolumeName, snapshot: str | None = None) -> Path:
        self.info(volume)
        path = self._subvolume(volume, snapshot)
        if not path.is_dir():
            raise StorageError(f"volume '{self.volid(volume)}' has no snapshot '{snapshot}'")
        return path

    def _snapshot_paths(self, volume: VolumeName) -> list[Path]:
        path = self._subvolume(volume)
        return [path.with_name(name) for name in _entries(path.parent) if name.startswith(f"{path.name}@")]

    def _nocow(self) -> bool:
        return bool(self.storage.options.get("nocow"))


def in_subvolume(volume: VolumeName) -> bool:
    return volume.content == "images" and volume.format in ("raw", "subvol")


def as_base(volume: VolumeName) -> VolumeName:
    owner, _, name = volume.file.partition("/")
    return parse_name(f"{owner}/base-{name.removeprefix('vm-').removeprefix('subvol-')}")


def _entries(directory: Path) -> list[str]:
    try:
        return sorted(os.listdir(directory))  # noqa: PTH208
    except FileNotFoundError:
        return []


@contextmanager
def _failing(what: str) -> Iterator[None]:
    try:
        yield
    except OSError as err:
        raise StorageError(
            f"{what}: {err.strerror}" + (f" ('{err.filename}')" if err.filename else "")
        ) from err
