"""The driver for Ceph block images. QEMU opens them through librbd, or with ``krbd`` as kernel devices."""

from __future__ import annotations

import contextlib
import errno
import shutil
import time
import uuid
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import Final

from quorate.base.process.commands import COMMAND_PATH
from quorate.cfs.guest_records.table import EXPOSED_IMAGES
from quorate.storage.allocation.model import Allocations
from quorate.storage.backends.block import BlockDriver
from quorate.storage.backends.ceph import rbd_diff, rbd_layout, rbd_users
from quorate.storage.backends.ceph.allocation import measure_images
from quorate.storage.backends.ceph.client import DEFAULT_POOL, parse_monitors, storage_client
from quorate.storage.backends.ceph.guest_key import GuestAccess
from quorate.storage.backends.ceph.keys import CephKeys
from quorate.storage.backends.ceph.rbd_kernel import KernelImage
from quorate.storage.backends.ceph.rbd_pool import BASE_SNAPSHOT, Pool, Snapshot
from quorate.storage.backends.ceph.rbd_process import running
from quorate.storage.driver import Feature, Volume, VolumeInfo
from quorate.storage.identity import ceph_pool
from quorate.storage.location import BlockDevice, Location, RbdImage
from quorate.storage.names import (
    StorageError,
    VolumeExistsError,
    VolumeInUseError,
    VolumeMissingError,
    VolumeName,
)
from quorate.storage.replicas.clusters import Ranges, covering
from quorate.storage.tools import MissingToolError, ToolError, require_tool, run_tool
from quorate.storage.transfer import raw_streams
from quorate.storage.transfer.flushing import flush_device
from quorate.storage.transfer.streams import naming_errors

MIB: Final = 1 << 20
"""Sizes are rounded up to it."""


class RbdDriver(BlockDriver):
    """Ceph coordinates with a running QEMU, so the storage itself snapshots and resizes images in use."""

    # The storage

    def on_add(self, secrets: Mapping[str, str]) -> Mapping[str, str]:
        self._keys.add(secrets)
        if self.storage.is_for(self.host.node):
            self.activate()
            self._pool.names()
            if "krbd" not in self.storage.options and self._kernel_can_keep_key():
                self.host.out.line(
                    f"storage '{self.name}' gets 'krbd 1', since its user may not create a key for each VM"
                )
                return {"krbd": "1"}
        return {}

    def _kernel_can_keep_key(self) -> bool:
        """Return whether QEMU would get the key of the whole pool, and this kernel maps the pool's images."""
        try:
            if not self.guest_access.shares_storage_key():
                return False
            self._try_mapping()
        except StorageError as err:
            self.host.out.warning(f"VMs may get the key of the whole pool, since 'krbd' is not set: {err}")
            return False
        return True

    def _try_mapping(self) -> None:
        pool, image = self._pool, f"quorate-probe-{uuid.uuid4()}"
        kernel = self._kernel_image(image, None)
        pool.change("create", image, "create", "--size", "1", *self._data_pool, pool.spec(image))
        try:
            kernel.map(rxbounce=True)
        finally:
            kernel.unmap()
            pool.change("delete", image, "rm", pool.spec(image))

    def check_options(self) -> None:
        parse_monitors(str(self.storage.options.get("monhost", "")))

    def on_change(self, secrets: Mapping[str, str]) -> None:
        self._keys.change(secrets)

    def on_remove(self) -> None:
        self._keys.remove()

    def secret_files(self) -> tuple[str, ...]:
        return self._keys.written_files()

    def activate(self) -> None:
        self._connect()
        ceph_pool.verify(self.host, self.name, self.storage, fresh=False)

    def accept_identity(self) -> None:
        self._connect()
        ceph_pool.accept(self.host, self.name, self.storage)

    def _connect(self) -> None:
        require_tool("rbd", f"unable to activate storage '{self.name}'")
        self._keys.check_online()
        if self.host.cfs.quorate():
            self._keys.publish_keyring()

    def check_serving(self) -> None:
        self._connect()
        ceph_pool.verify(self.host, self.name, self.storage, fresh=True)
        self._pool.names()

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

    @property
    def guest_access(self) -> GuestAccess:
        """Manages the keys of confined VMs."""
        return GuestAccess(self.host, self._pool)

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

    # Volumes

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

    def duplicate(self, volume: VolumeName, new: VolumeName) -> None:
        """A full copy: a clone would keep the image from being deleted."""
        assert volume.owner is not None
        pool, partial = self._pool, self.parse_name(f"vm-{volume.owner}-unfinished-copy")
        self._check_header(volume)
        self.flush(volume)
        self.free(partial)  # left by a crash
        try:
            arguments = ["cp", *self._data_pool, pool.spec(volume.file), pool.spec(partial.file)]
            pool.work("copy", volume.file, *arguments, report=self.host.out.line)
            self.rename(partial, new)
        except StorageError:
            self.discard_incomplete(partial)
            raise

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
        self._snapshot(volume, name)
        spec = self._pool.spec(volume.file, name)
        with self._released(volume):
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

    # Streams

    def size_at(self, volume: VolumeName, snapshot: str | None) -> int:
        if snapshot is None:
            return int(self._pool.describe(volume.file)["size"])
        return self._snapshot(volume, snapshot).size

    def data_ranges(self, volume: VolumeName, snapshot: str | None, size: int) -> Iterable[tuple[int, int]]:
        return [(0, size)] if snapshot is None else self._pool.changed_objects(volume.file, None, snapshot)

    def changed_ranges(self, volume: VolumeName, old: str, new: str) -> Ranges:
        return covering(self._pool.changed_objects(volume.file, old, new))

    @contextlib.contextmanager
    def opened_snapshot(self, volume: VolumeName, name: str) -> Iterator[Path]:
        try:
            yield self.map_volume(volume, name)
        finally:
            with contextlib.suppress(VolumeInUseError):  # its deletion tries again
                self.deactivate_volume(volume, name)

    def read_pieces(
        self, volume: VolumeName, snapshot: str | None, size: int
    ) -> Generator[tuple[int, bytes], None, None]:
        self._check_header(volume, snapshot)
        # Only with --whole-object does Ceph use the object map instead of querying every object
        arguments = ["export-diff", "--whole-object", self._pool.spec(volume.file, snapshot), "-"]
        with running(self._pool.client, arguments, "unable to read the image", read=True) as rbd:
            yield from rbd_diff.decode(rbd.read, size)
            rbd.finish()

    def write_pieces(self, volume: VolumeName, pieces: raw_streams.Pieces) -> None:
        # Without the cache, success means that the OSDs have stored every write
        arguments = ["import-diff", "--rbd-cache=false", "-", self._pool.spec(volume.file)]
        with running(self._pool.client, arguments, "unable to write the image", feed=True) as rbd:
            for chunk in rbd_diff.encode(pieces):
                rbd.write(chunk)
            rbd.finish()

    @cached_property
    def _keys(self) -> CephKeys:
        return CephKeys(self.name, self.storage, self.host)

    @property
    def _pool(self) -> Pool:
        return Pool(
            client=storage_client(self.name, self.storage, self.host.settings),
            storage=self.name,
            name=str(self.storage.options.get("pool", DEFAULT_POOL)),
            namespace=str(self.storage.options.get("namespace", "")),
        )

    @property
    def _krbd(self) -> bool:
        return bool(self.storage.options.get("krbd"))

    @property
    def _data_pool(self) -> list[str]:
        options = self.storage.options
        return ["--data-pool", str(options["data-pool"])] if "data-pool" in options else []

    def _kernel(self, volume: VolumeName, snapshot: str | None = None) -> KernelImage:
        return self._kernel_image(volume.file, snapshot)

    def _kernel_image(self, image: str, snapshot: str | None) -> KernelImage:
        pool = self._pool
        return KernelImage(
            host=self.host,
            client=pool.client,
            storage=self.name,
            pool=pool.name,
            namespace=pool.namespace,
            image=image,
            snapshot=snapshot,
        )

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
