"""Volumes on ``rbd``, with their snapshots. QEMU opens them through librbd, or with ``krbd`` as devices."""

from __future__ import annotations

import contextlib
import errno
import shutil
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from quorate.base.process.commands import COMMAND_PATH
from quorate.cfs.guest_records.table import EXPOSED_IMAGES
from quorate.storage.allocation.model import Allocations
from quorate.storage.backends.ceph import rbd_layout, rbd_users
from quorate.storage.backends.ceph.allocation import measure_images
from quorate.storage.backends.ceph.rbd_kernel import KernelImage
from quorate.storage.backends.ceph.rbd_pool import BASE_SNAPSHOT, Snapshot
from quorate.storage.backends.ceph.rbd_storage import RbdStorage
from quorate.storage.driver import REPLICATION_PREFIX, Feature, Volume, VolumeInfo
from quorate.storage.location import BlockDevice, Location, RbdImage
from quorate.storage.names import (
    StorageError,
    VolumeExistsError,
    VolumeInUseError,
    VolumeMissingError,
    VolumeName,
)
from quorate.storage.tools import MissingToolError, ToolError, run_tool
from quorate.storage.transfer.flushing import flush_device
from quorate.storage.transfer.streams import naming_errors

MIB: Final = 1 << 20
"""Sizes are rounded up to it."""


class RbdVolumes(RbdStorage):
    """Ceph coordinates with a running QEMU, so the storage itself snapshots and resizes images in use."""

    def check_reachable(self, volume: VolumeName) -> None:
        self.size_at(volume, None)

    def list_volumes(self, vmid: int | None = None) -> list[Volume]:
        volumes: list[Volume] = []
        for image in self._pool.images():
            with contextlib.suppress(StorageError):  # not a guest's
                volume = self.parse_name(image.name if image.base is None else f"{image.base}/{image.name}")
                entry: Volume = {"volid": self.volid(volume), "content": "images", "format": "raw"}
                entry |= {"size": image.size, "vmid": volume.owner}
                volumes.append(entry | ({"parent": f"{image.base}@{BASE_SNAPSHOT}"} if image.base else {}))
        return volumes

    def allocations(self, volumes: Sequence[Volume], deadline: float) -> Allocations:
        volids = [str(volume["volid"]) for volume in volumes]
        by_image = {self.parse_name(each.partition(":")[2]).file: each for each in volids}
        return measure_images(self._pool, by_image, max(1.0, deadline - time.monotonic()))

    def features(self, volume: VolumeName, snapshot: str | None = None) -> frozenset[Feature]:
        features = {Feature.SNAPSHOT, Feature.COPY, Feature.VISIBLE_USE, Feature.DIRECT_IO}
        if not self._krbd:  # librbd ignores it; with the kernel's client, guests have hung
            features.add(Feature.IO_URING)
        if snapshot is not None or volume.is_base:
            features.add(Feature.LINKED_CLONE)
        else:
            features |= {Feature.RESIZE, Feature.TEMPLATE}
        return frozenset(features)

    def location(self, volume: VolumeName, snapshot: str | None = None) -> Location:
        if self._krbd:
            return BlockDevice(self._kernel(volume, snapshot).link)
        pool = self._pool
        return RbdImage(
            pool=pool.name,
            namespace=pool.namespace or None,
            image=volume.file,
            snapshot=snapshot,
            conf=pool.client.conf,
            monitors=pool.client.monitors,
            user=pool.client.user,
            keyring=pool.client.keyring,
        )

    def layers(self, volume: VolumeName, snapshot: str | None = None) -> list[rbd_layout.Layer]:
        """Return an image and its ancestors; refuse one whose header claims another image's objects."""
        try:
            return rbd_layout.read_layers(self._pool, volume.file, snapshot)
        except rbd_layout.ForeignHeaderError as err:
            raise StorageError(
                f"volume '{self.volid(volume)}' {err}. If no administrator did that, a guest has taken over"
                " its QEMU process: restore it from a backup. Otherwise remove"
                f" '{self.host.cfs.root / EXPOSED_IMAGES.at(volume.owner)}'"
            ) from err

    def allocate(
        self, vmid: int, size: int, form: str, volume: VolumeName | None = None, *, thin: bool = False
    ) -> VolumeName:
        options = ["--image-format", "2", "--size", _megabytes(size), *self._data_pool]
        with self.lock():
            volume = volume or self.next_name(self._pool.names(), vmid, form)
            self._create(volume, "create", *options)
        return volume

    def free(self, volume: VolumeName) -> bool:
        """Needs no lock: ``rbd rm`` keeps the name taken until it is done, and resumes if it is repeated."""
        pool, image = self._pool, volume.file
        try:
            snapshots = pool.snapshots(image)
        except VolumeMissingError:
            if image not in pool.names():
                self._remove_users_of_deleted(volume)
                return False
            snapshots = []
        if snapshots:
            self.check_unused(volume)
        self._release(volume)
        for snapshot in snapshots:
            self._remove_snapshot(volume, snapshot)
        pool.work("delete", image, "rm", pool.spec(image), report=self.host.out.line)
        self._remove_users_of_deleted(volume)
        return True

    def check_unused(self, volume: VolumeName) -> None:
        with contextlib.suppress(VolumeMissingError):
            if clones := self._pool.children(volume.file):
                raise VolumeInUseError(
                    f"base volume '{self.volid(volume)}' is still in use by linked clones:"
                    f" {', '.join(clones)}"
                )

    def info(self, volume: VolumeName) -> VolumeInfo:
        details = self._pool.describe(volume.file)
        size = int(details["size"])
        cheap = "fast-diff" in details["features"] and not details["flags"]
        return VolumeInfo(format="raw", size=size, used=self._pool.used(volume.file) if cheap else size)

    def size_at(self, volume: VolumeName, snapshot: str | None) -> int:
        if snapshot is None:
            return int(self._pool.describe(volume.file)["size"])
        return self._snapshot(volume, snapshot).size

    def is_open(self, volume: VolumeName) -> bool:
        return bool(rbd_users.users(self._pool, self._kernel(volume)))

    def is_open_elsewhere(self, volume: VolumeName) -> bool:
        return bool(rbd_users.remote_users(self.host, self._pool, volume.file))

    def has_breakable_lock(self, volume: VolumeName) -> bool:
        return "exclusive-lock" in self._pool.describe(volume.file)["features"]

    def break_lock(self, volume: VolumeName) -> list[str]:
        return rbd_users.break_remote_locks(self.host, self._pool, volume.file)

    def is_active(self, volume: VolumeName, snapshot: str | None = None) -> bool:
        return not self._krbd or self._kernel(volume, snapshot).is_linked()

    def activate_volume(self, volume: VolumeName, snapshot: str | None = None) -> Location:
        self.size_at(volume, snapshot)  # QEMU would wait for minutes if Ceph is down, and hide the reason
        self._check_header(volume, snapshot)
        if self._krbd:
            # Windows reuses pages that are being read into, which fails the kernel's checksums
            self._kernel(volume, snapshot).map(rxbounce=True)
        else:
            _require_qemu_module(f"unable to activate volume '{self.volid(volume)}'")
        return self.location(volume, snapshot)

    def map_volume(self, volume: VolumeName, snapshot: str | None = None) -> Path:
        self.size_at(volume, snapshot)
        self._check_header(volume, snapshot)
        return self._kernel(volume, snapshot).map(rxbounce=self._krbd)

    def deactivate_volume(self, volume: VolumeName, snapshot: str | None = None) -> None:
        self._kernel(volume, snapshot).unmap()

    def flush(self, volume: VolumeName) -> None:
        if (mapping := self._kernel(volume).find()) is not None:
            with naming_errors(self.volid(volume)):
                flush_device(mapping.device)

    def resize(self, volume: VolumeName, size: int) -> None:
        current = self.size_at(volume, None)
        if size < current:
            raise StorageError(
                f"unable to shrink volume '{self.volid(volume)}' from {current} to {size} bytes"
            )
        if size > current:
            spec = self._pool.spec(volume.file)
            self._pool.change("resize", volume.file, "resize", "--size", _megabytes(size), spec)

    def next_free_name(self, vmid: int, form: str) -> VolumeName:
        return self.next_name(self._pool.names(), vmid, form)

    def rename(self, volume: VolumeName, new: VolumeName) -> None:
        pool = self._pool
        self._release(volume)
        self.guest_access.remove_users(volume.file)
        with self.lock():
            if new.file in pool.names():
                raise VolumeExistsError(f"volume '{self.volid(new)}' already exists")
            pool.change("rename", volume.file, "rename", pool.spec(volume.file), pool.spec(new.file))

    # Snapshots

    def list_snapshots(self, volume: VolumeName) -> list[str]:
        return [name for name, _, _ in self._pool.snapshots(volume.file) if name != BASE_SNAPSHOT]

    def create_snapshot(self, volume: VolumeName, name: str) -> None:
        self.flush(volume)
        self._pool.change("snapshot", volume.file, "snap", "create", self._pool.spec(volume.file, name))

    def delete_snapshot(self, volume: VolumeName, name: str) -> None:
        snapshot = self._snapshot(volume, name)
        self._check_no_clones(volume, name)
        self._kernel(volume, name).unmap()
        self._remove_snapshot(volume, snapshot)

    def check_snapshot_removal(self, volume: VolumeName, name: str) -> None:
        with contextlib.suppress(VolumeMissingError):
            if name in self.list_snapshots(volume):
                self._check_no_clones(volume, name)

    def rollback(self, volume: VolumeName, name: str) -> None:
        """Deletes later replication snapshots: the object map would not show what has changed since them."""
        target, snapshots = self._snapshot(volume, name), self._pool.snapshots(volume.file)
        spec = self._pool.spec(volume.file, name)
        with self._released(volume):
            for later in snapshots[snapshots.index(target) + 1 :]:
                if later.name.startswith(REPLICATION_PREFIX):
                    self.host.out.line(f"removing replication snapshot '{self.volid(volume)}@{later.name}'")
                    self._remove_snapshot(volume, later)
            self._pool.work("roll back", volume.file, "snap", "rollback", spec, report=self.host.out.line)

    # Templates

    def make_base(self, volume: VolumeName) -> VolumeName:
        """Renames the image last, so that a base always has its protected snapshot."""
        pool, image = self._pool, volume.file
        base = self.parse_name(f"{volume.id.removesuffix(image)}base-{image.removeprefix('vm-')}")
        names = pool.names()
        if base.file in names:
            if image in names:
                raise VolumeExistsError(f"volume '{self.volid(base)}' already exists")
            self._snapshot(base, BASE_SNAPSHOT)
            return base
        self._release(volume)
        self.guest_access.remove_users(image)
        for snapshot in pool.snapshots(image):
            if snapshot.name == BASE_SNAPSHOT:  # from an interrupted attempt; the guest may have run since
                self._remove_snapshot(volume, snapshot)
        self.create_snapshot(volume, BASE_SNAPSHOT)
        pool.change("protect", image, "snap", "protect", pool.spec(image, BASE_SNAPSHOT))
        with self.lock():
            pool.change("rename", image, "rename", pool.spec(image), pool.spec(base.file))
        return base

    def clone(self, volume: VolumeName, vmid: int, snapshot: str | None = None) -> VolumeName:
        parent = self._snapshot(volume, snapshot or BASE_SNAPSHOT)
        self._check_header(volume, parent.name)
        spec = self._pool.spec(volume.file, parent.name)
        if not parent.protected:
            try:
                self._pool.change("protect", volume.file, "snap", "protect", spec)
            except ToolError as err:
                if err.status != errno.EBUSY:  # a parallel clone was faster
                    raise
        with self.lock():
            clone = self.next_name(self._pool.names(), vmid, "raw")
            self._create(clone, "clone", *self._data_pool, spec)
        is_linked = volume.is_base and parent.name == BASE_SNAPSHOT
        return self.parse_name(f"{volume.file}/{clone.file}") if is_linked else clone

    def _kernel(self, volume: VolumeName, snapshot: str | None = None) -> KernelImage:
        return self._kernel_image(volume.file, snapshot)

    def _create(self, volume: VolumeName, *arguments: str) -> None:
        pool = self._pool
        try:
            pool.client.run("rbd", [*arguments, pool.spec(volume.file)], pool.what("create", volume.file))
        except ToolError as err:
            if err.status == errno.EEXIST:
                raise VolumeExistsError(f"volume '{self.volid(volume)}' already exists") from err
            raise

    def _snapshot(self, volume: VolumeName, name: str) -> Snapshot:
        for snapshot in self._pool.snapshots(volume.file):
            if snapshot.name == name:
                return snapshot
        raise StorageError(f"volume '{self.volid(volume)}' has no snapshot '{name}'")

    def _check_no_clones(self, volume: VolumeName, snapshot: str) -> None:
        if clones := self._pool.children(volume.file, snapshot):
            raise VolumeInUseError(
                f"snapshot '{snapshot}' of volume '{self.volid(volume)}' is still in use by linked clones:"
                f" {', '.join(clones)}"
            )

    def _remove_snapshot(self, volume: VolumeName, snapshot: Snapshot) -> None:
        pool, action = self._pool, f"delete snapshot '{snapshot.name}' of"
        spec = pool.spec(volume.file, snapshot.name)
        if snapshot.protected:
            pool.change(action, volume.file, "snap", "unprotect", spec)
        pool.work(action, volume.file, "snap", "rm", spec, report=self.host.out.line)

    def _release(self, volume: VolumeName) -> None:
        """Unmap an image and its snapshots on this node; raise VolumeInUseError if any node uses it."""
        kernel = self._kernel(volume)
        if hosts := rbd_users.users(self._pool, kernel):
            raise VolumeInUseError(
                f"volume '{self.volid(volume)}' is open or mapped on {', '.join(hosts)}: stop what uses it"
                " there; after a crash, retry in 30 s"
            )
        with contextlib.suppress(VolumeMissingError):  # its deletion was interrupted
            self._check_header(volume)
        for snapshot in (*kernel.mapped_snapshots(), None):
            self.deactivate_volume(volume, snapshot)

    def _check_header(self, volume: VolumeName, snapshot: str | None = None) -> None:
        """Call this before the storage's key follows a header that a confined process could write."""
        if self.host.cfs.exists(EXPOSED_IMAGES.at(volume.owner)):
            self.layers(volume, snapshot)

    def _remove_users_of_deleted(self, volume: VolumeName) -> None:
        try:
            self.guest_access.remove_users(volume.file)
        except StorageError as err:  # their keys open nothing any more
            self.host.out.warning(str(err))

    @contextlib.contextmanager
    def _released(self, volume: VolumeName) -> Iterator[None]:
        """Like `_release`, and map the image again after the block if it was mapped."""
        was_mapped = self._kernel(volume).is_linked()
        self._release(volume)
        yield
        if was_mapped:
            self.map_volume(volume)


def _megabytes(size: int) -> str:
    return f"{max(1, -(-size // MIB))}M"


def _require_qemu_module(what: str) -> None:
    """Debian ships QEMU's rbd driver separately. Other builds have it elsewhere, or built in."""
    if any(Path("/usr/lib").glob("*/qemu/block-rbd.so")) or not shutil.which("qemu-img", path=COMMAND_PATH):
        return
    if " rbd " not in run_tool(["qemu-img", "--help"], what).stdout.rpartition("Supported formats:")[2]:
        raise MissingToolError(f"{what}: QEMU has no rbd driver: install the package 'qemu-block-extra'")
