"""The real volumes behind a `Store`. They are accessed through their drivers, below `ReplicaGuard`."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from quorate.node.host import Host
from quorate.storage.backends.block import BlockDriver
from quorate.storage.driver import Driver, Feature
from quorate.storage.location import BlockDevice, File, RbdImage, block_node
from quorate.storage.names import StorageError, VolumeName, parse_volume_id
from quorate.storage.references import check_references, is_exposed
from quorate.storage.replicas import clusters
from quorate.storage.replicas.alterations import file_stamp
from quorate.storage.replicas.clusters import CLUSTER, ZEROS, Range, Ranges
from quorate.storage.replicas.files import LOCK_TIMEOUT, LocalDirectory
from quorate.storage.replicas.paths import durable_directory, runtime_directory
from quorate.storage.replicas.store import Store
from quorate.storage.replicas.write_token import token_stamp
from quorate.storage.traits import kinds_with
from quorate.storage.transfer import qemu_img
from quorate.storage.transfer.flushing import confirm_flushed
from quorate.storage.transfer.libnbd import READS_AS_ZERO, NbdClient
from quorate.storage.transfer.qemu_nbd import served

BATCH: Final = 4 << 20
"""Bytes that are read or written at once."""
MAP_THRESHOLD: Final = 64 << 20
"""Shorter ranges of a thin volume are read to find their data; its block map takes several tools."""
THIN_TYPES: Final = kinds_with(lambda traits: traits.is_thin)


def open_store(
    host: Host,
    vmid: int,
    driver_of: Callable[[str], Driver],
    lock_timeout: float = LOCK_TIMEOUT,
    check_unneeded: Callable[[str], None] = lambda _: None,
) -> Store:
    """Return a VM's store on this node.

    ``driver_of``: `Storages.driver`. ``check_unneeded`` raises StorageError for a volume that must stay.
    """
    lock = runtime_directory(host.settings, vmid) / "lock"
    directory = LocalDirectory(durable_directory(host.settings, vmid), lock, lock_timeout)
    return Store(directory, LocalVolumes(vmid, driver_of, check_unneeded))


def extents(client: NbdClient, flag: int, *, is_set: bool) -> Iterator[Range]:
    """Yield the ranges of an export whose status has, or lacks, a flag."""
    position = 0
    while position < client.size:
        for extent in client.extents(position, client.size):
            position = extent.end
            if bool(extent.flags & flag) == is_set:
                yield extent.start, extent.end


class LocalVolumes:
    """See `store.Volumes`."""

    def __init__(
        self,
        vmid: int,
        driver_of: Callable[[str], Driver],
        check_unneeded: Callable[[str], None] = lambda _: None,
    ) -> None:
        self._vmid, self._driver_of, self._check_unneeded = vmid, driver_of, check_unneeded
        self._drivers: dict[str, Driver] = {}

    def size(self, volid: str) -> int:
        driver, volume = self._resolve(volid)
        return driver.size_at(volume, None) if isinstance(driver, BlockDriver) else driver.info(volume).size

    def stamp(self, volid: str) -> str:
        driver, volume = self._resolve(volid)
        token = token_stamp(driver.host, self._vmid) if driver.storage.shared else ""
        if not isinstance(location := driver.location(volume), File):
            return token
        try:
            stat = location.path.stat()
        except OSError as err:
            raise StorageError(f"unable to examine volume '{volid}': {err.strerror}") from err
        return file_stamp(stat) + token

    def is_damaged(self, volid: str) -> bool:
        driver, volume = self._resolve(volid)
        if volume.format == "raw" or not isinstance(location := driver.location(volume), File):
            return False
        with qemu_img.explaining(f"unable to check volume '{volid}'"):
            arguments = ["check", "-U", "--output=json", "-f", volume.format, "--", str(location.path)]
            report = json.loads(qemu_img.query(arguments, accept=(0, 1, 2, 3)) or "{}")
        # An image that cannot be opened gets no report. Leaked clusters are harmless.
        return bool(not report or report.get("corruptions") or report.get("check-errors"))

    @contextmanager
    def open(self, volid: str, *, writable: bool) -> Iterator[NbdImage]:
        """A reader takes no image lock, so that it never keeps the VM from starting."""
        driver, volume = self._resolve(volid)
        options = ["--discard=unmap"] if writable else ["--read-only"]
        options += [f"--cache={'none' if Feature.DIRECT_IO in driver.features(volume) else 'writeback'}"]
        with driver.activated(volume) as location:
            if is_exposed(driver.host.cfs, volume):
                check_references(driver.host.cfs, volume, location)
            node = block_node(location) | (
                {} if writable or isinstance(location, RbdImage) else {"locking": "off"}
            )
            with served(f"json:{json.dumps({'file': node})}", volume.format, f"'{volid}'", options) as client:
                is_device = isinstance(location, BlockDevice) and volume.format == "raw"
                is_thin = is_device and driver.storage.kind in THIN_TYPES
                image = NbdImage(client, lambda: self.mapped(volid, client.size), is_thin=is_thin)
                yield image
                if writable:
                    image.drain()
                    client.flush()

    def mapped(self, volid: str, size: int) -> Ranges:
        driver, volume = self._resolve(volid)
        if isinstance(driver, BlockDriver) and volume.format == "raw":
            return clusters.covering(driver.data_ranges(volume, None, size))
        return clusters.whole(size)

    def flush(self, volid: str) -> None:
        driver, volume = self._resolve(volid)
        location = driver.location(volume)
        if isinstance(location, File) or (isinstance(location, BlockDevice) and driver.is_active(volume)):
            try:  # the driver's flush would take 65,536 steps for each TiB
                confirm_flushed(location.path)
            except OSError as err:
                raise StorageError(f"unable to flush volume '{volid}': {err.strerror}") from err
        else:
            driver.flush(volume)

    def allocate(self, volid: str, size: int) -> None:
        driver, volume = self._resolve(volid)
        driver.check_content("images")
        driver.allocate(self._vmid, size, volume.format, replace(volume, base=None), thin=True)

    def grow(self, volid: str, size: int) -> None:
        driver, volume = self._resolve(volid)
        driver.resize(volume, size)

    def free(self, volid: str) -> None:
        driver, volume = self._resolve(volid)
        self._check_unneeded(volid)
        driver.free(volume)

    def can_snapshot(self, volid: str) -> bool:
        driver, volume = self._resolve(volid)
        return Feature.SNAPSHOT in driver.features(volume)

    def snapshot(self, volid: str, name: str) -> None:
        driver, volume = self._resolve(volid)
        driver.create_snapshot(volume, name)

    def _activate(self, storage: str) -> Driver:
        driver = self._driver_of(storage)
        driver.activate()
        return driver

    def _resolve(self, volid: str) -> tuple[Driver, VolumeName]:
        storage, name = parse_volume_id(volid)
        if storage not in self._drivers:
            self._drivers[storage] = self._activate(storage)
        driver = self._drivers[storage]
        volume = driver.parse_name(name)
        if volume.owner != self._vmid or volume.content != "images":
            raise StorageError(f"volume '{volid}' has wrong owner")
        return driver, volume


class NbdImage:
    """See `store.Image`. Writes are collected, so no two of them may overlap."""

    def __init__(self, client: NbdClient, mapped: Callable[[], Ranges], *, is_thin: bool) -> None:
        self._client, self._mapped, self._is_thin = client, mapped, is_thin
        self._size = client.size
        self._queue: list[tuple[int, bytes]] = []
        self._queued = 0
        self._data: Ranges | None = None

    def read(self, ranges: Ranges) -> Iterator[bytes]:
        for batch in clusters.batches(ranges, BATCH):
            buffer = bytearray(clusters.total(batch))  # what is beyond the end comes last, and stays zero
            requests = [(start, min(end, self._size) - start) for start, end in batch if start < self._size]
            self._client.read_into(buffer, requests)
            view = memoryview(buffer)
            for offset in range(0, len(buffer), CLUSTER):
                yield bytes(view[offset : offset + CLUSTER])

    def data(self) -> Ranges:
        """Return the allocated clusters, cached at the first call."""
        if self._data is None:
            allocated = clusters.covering(extents(self._client, READS_AS_ZERO, is_set=False))
            self._data = clusters.intersection(allocated, self._mapped())
        return self._data

    def write(self, offset: int, data: bytes) -> None:
        if offset < self._size:
            self._queue.append((offset, data[: self._size - offset]))
            self._queued += len(data)
            if self._queued >= BATCH:
                self.drain()

    def zero(self, offset: int, length: int) -> None:
        ranges: Ranges = ((offset, offset + length),)
        if self._is_thin:
            if length >= MAP_THRESHOLD or self._data is not None:
                ranges = clusters.intersection(ranges, self.data())
            for start, end in ranges:
                self._client.trim(start, min(end, self._size))
            content = zip(clusters.offsets(ranges), self.read(ranges), strict=True)
            ranges = tuple((start, start + CLUSTER) for start, cluster in content if cluster != ZEROS)
        for start, end in ranges:
            self._client.write_zeroes(start, min(end, self._size))

    def drain(self) -> None:
        """Write the queued data."""
        self._client.write(self._queue)
        self._queue, self._queued = [], 0
