"""The common part of drivers whose disks are raw devices or images with names like ``vm-100-disk-0``."""

from __future__ import annotations

from collections.abc import Generator, Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from quorate.storage.backends.disk_names import free_disk_name
from quorate.storage.driver import Driver, Feature, Transfer
from quorate.storage.location import BlockDevice, filename
from quorate.storage.names import (
    StorageError,
    VolumeExistsError,
    VolumeName,
    parse_flat_name,
)
from quorate.storage.transfer import qemu_img, raw_streams
from quorate.storage.transfer.flushing import flush_device
from quorate.storage.transfer.nbd import read_image
from quorate.storage.transfer.streams import naming_errors, with_offsets


class BlockDriver(Driver):
    """Provides names, flushing, and raw streams on top of `allocate`, `activate_volume` and `free`."""

    def parse_name(self, name: str) -> VolumeName:
        volume = parse_flat_name(name)
        if volume.format not in self.readable_formats():
            raise StorageError(f"storage '{self.name}' has no volumes of format '{volume.format}': '{name}'")
        return volume

    def readable_formats(self) -> tuple[str, ...]:
        """Return the formats that existing volumes can have."""
        return self.formats()

    def volume_name(self, vmid: int, stem: str, form: str) -> VolumeName:
        volume = self.parse_name(f"{stem}.qcow2" if form == "qcow2" else stem)
        if volume.owner != vmid:
            raise StorageError(f"illegal name '{stem}' - should be 'vm-{vmid}-*'")
        return volume

    def next_name(self, existing: Iterable[str], vmid: int, form: str) -> VolumeName:
        """Return a guest's next free name. Hold the lock from listing ``existing`` until it is created."""
        name = free_disk_name(self.host, self.name, existing, vmid, form)
        return self.volume_name(vmid, name.removesuffix(f".{form}"), form)

    def flush(self, volume: VolumeName) -> None:
        location = self.location(volume)
        # The kernel flushes a device that it removes, and librbd keeps no cache beyond its process
        if isinstance(location, BlockDevice) and self.is_active(volume):
            try:
                flush_device(location.path)
            except OSError as err:
                raise StorageError(f"unable to flush volume '{self.volid(volume)}': {err.strerror}") from err

    def export_formats(self, volume: VolumeName, transfer: Transfer) -> tuple[str, ...]:
        readable = Feature.COPY in self.features(volume, transfer.snapshot)
        return _raw_formats(volume, transfer) if readable else ()

    def import_formats(self, volume: VolumeName, transfer: Transfer) -> tuple[str, ...]:
        return _raw_formats(volume, transfer) if volume.format == "raw" else ()

    def export_volume(self, volume: VolumeName, form: str, out: int, transfer: Transfer) -> None:
        size = self.size_at(volume, transfer.snapshot)
        pieces = self.read_pieces(volume, transfer.snapshot, size)
        with naming_errors(self.volid(volume)), closing(pieces):
            raw_streams.send(size, pieces, form, out)

    def import_volume(
        self, volume: VolumeName, form: str, source: int, transfer: Transfer, *, allow_rename: bool = False
    ) -> VolumeName:
        with naming_errors(self.volid(volume)):
            stream = raw_streams.Receiver(source, form)
        created = self._allocate_for_import(volume, stream.size, allow_rename)
        try:
            with naming_errors(self.volid(created)):
                self.write_pieces(created, stream.pieces())
            return self.make_base(created) if volume.is_base else created
        except BaseException:
            self.discard_incomplete(created)
            raise

    def size_at(self, volume: VolumeName, snapshot: str | None) -> int:
        """Return the size of a disk, or the size that it had at a snapshot."""
        if snapshot is None:
            return self.info(volume).size
        with self.activated(volume, snapshot) as location:
            return qemu_img.virtual_size(filename(location), volume.format, self.volid(volume))

    def data_ranges(self, volume: VolumeName, snapshot: str | None, size: int) -> Iterable[tuple[int, int]]:
        """Return ascending (start, end) ranges of an active volume outside which it reads as zeros."""
        return [(0, size)]

    def changed_ranges(self, volume: VolumeName, old: str, new: str) -> tuple[tuple[int, int], ...]:
        """Return the clusters outside which two snapshots are equal. Call it within `opened_snapshot`."""
        raise self.unsupported(volume, "compared with a snapshot")

    @contextmanager
    def opened_snapshot(self, volume: VolumeName, name: str) -> Iterator[Path]:
        """Yield a device with the content of a raw volume's snapshot."""
        with self.activated(volume, name) as location:
            yield Path(filename(location))

    def read_pieces(
        self, volume: VolumeName, snapshot: str | None, size: int
    ) -> Generator[tuple[int, bytes], None, None]:
        """Yield the disk's content as `raw_streams` describes. May raise OSError."""
        with self.activated(volume, snapshot) as location:
            assert isinstance(location, BlockDevice)
            if volume.format == "raw":
                yield from raw_streams.read_device(location.path, self.data_ranges(volume, snapshot, size))
            else:
                yield from with_offsets(read_image(location.path, volume.format), size)

    def write_pieces(self, volume: VolumeName, pieces: raw_streams.Pieces) -> None:
        """Fill and flush a new disk. May raise OSError."""
        with self.activated(volume) as location:
            assert isinstance(location, BlockDevice)
            raw_streams.write_device(location.path, pieces)

    def discard_incomplete(self, volume: VolumeName) -> None:
        """Delete a volume that could not be filled, without hiding the error that caused it."""
        try:
            self.free(volume)
        except StorageError as err:
            text = f"incomplete volume '{self.volid(volume)}' may remain, delete it with 'pvesm free': {err}"
            self.host.out.error(text)

    def _allocate_for_import(self, volume: VolumeName, size: int, allow_rename: bool) -> VolumeName:
        """A base is filled as an ordinary disk first. A linked clone arrives as a full copy."""
        assert volume.owner is not None
        if volume.is_base and Feature.TEMPLATE not in self.features(self._writable(volume)):
            raise self.unsupported(volume, "a template's disk")
        try:
            taken = (
                {str(entry["volid"]) for entry in self.list_volumes(volume.owner)} if volume.is_base else ()
            )
            if f"{self.name}:{volume.file}" in taken:
                raise VolumeExistsError(f"volume '{self.volid(volume)}' already exists")
            return self.allocate(volume.owner, size, "raw", self._writable(volume), thin=True)
        except VolumeExistsError:
            if not allow_rename:
                raise
        self.host.out.error(f"volume '{self.volid(volume)}' already exists - importing with a different name")
        return self.allocate(volume.owner, size, "raw", thin=True)

    def _writable(self, volume: VolumeName) -> VolumeName:
        return self.parse_name(f"vm-{volume.file.partition('-')[2]}")


def _raw_formats(volume: VolumeName, transfer: Transfer) -> tuple[str, ...]:
    whole = not transfer.with_snapshots and transfer.base is None
    return raw_streams.FORMATS if whole and volume.format != "subvol" else ()
