"""Notices that another program has changed a replica's image file. Takes no lock, and opens no image."""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

from quorate.storage.driver import Driver
from quorate.storage.location import File
from quorate.storage.names import StorageError, VolumeName
from quorate.storage.replicas.paths import durable_directory
from quorate.storage.replicas.record import RECORD, decode_record, file_stamp


class Alteration(NamedTuple):
    size: int
    recorded_size: int


def find_alteration(driver: Driver, volume: VolumeName) -> Alteration | None:
    """Return None also for a volume that is no replica, and while a run grows or writes it."""
    if driver.storage.shared:
        return None
    path = durable_directory(driver.host.settings, volume.owner or 0) / RECORD
    with suppress(OSError, ValueError, IndexError):  # a missing image and a damaged record have their checks
        record = decode_record(content := path.read_bytes())
        entry = record.volumes.get(driver.volid(volume))
        if entry is None or entry.written or not (entry.states and entry.stamp) or record.pending:
            return None
        if isinstance(location := driver.location(volume), File):
            status, recorded = location.path.stat(), int(entry.stamp.split(":")[1])
            if (
                file_stamp(status) != entry.stamp
                and status.st_size <= recorded
                and path.read_bytes() == content
            ):
                return Alteration(status.st_size, recorded)
    return None


def check_not_truncated(driver: Driver, volume: VolumeName) -> None:
    """Raise StorageError if a replica has lost its end. A smaller qcow2 file may only have been compacted."""
    change = find_alteration(driver, volume)
    if change and change.size < change.recorded_size and (volume.format == "raw" or not change.size):
        raise StorageError(
            f"the replica of '{driver.volid(volume)}' was truncated to {change.size} bytes: let its"
            f" job run. To use what is left, extend it with 'truncate -s {change.recorded_size}'"
        )
