"""Notices that another program has changed a replica's image file. Takes no lock, and opens no image."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import NamedTuple

from quorate.storage.driver import Driver
from quorate.storage.location import File
from quorate.storage.names import StorageError, VolumeName
from quorate.storage.replicas.paths import durable_directory
from quorate.storage.replicas.record import RECORD, Entry, decode_record


class Alteration(NamedTuple):
    size: int
    recorded_size: int
    is_write: bool
    """Otherwise it may only have been moved, or have another owner or mode."""


def file_stamp(status: os.stat_result) -> str:
    """Return `Entry.stamp`."""
    return f"{status.st_ino}:{status.st_size}:{status.st_ctime_ns}"


def find_alteration(driver: Driver, volume: VolumeName) -> Alteration | None:
    """Return None also for a volume that is no replica, and while a run grows or writes it."""
    if driver.storage.shared:
        return None
    path = durable_directory(driver.host.settings, volume.owner or 0) / RECORD
    with suppress(OSError, ValueError):  # a missing image and a damaged record have their checks
        record = decode_record(content := path.read_bytes())
        entry = record.volumes.get(driver.volid(volume))
        if entry is None or entry.written or not (entry.complete and entry.stamp) or record.pending:
            return None
        if isinstance(location := driver.location(volume), File):
            status, (_, size, ctime) = location.path.stat(), map(int, entry.stamp.split(":"))
            if file_stamp(status) != entry.stamp and path.read_bytes() == content:
                return Alteration(status.st_size, size, status.st_size != size or status.st_mtime_ns > ctime)
    return None


def check_not_truncated(driver: Driver, volume: VolumeName) -> None:
    """Raise StorageError if a replica has lost its end. A smaller qcow2 file may only have been compacted."""
    change = find_alteration(driver, volume)
    if change and change.size < change.recorded_size and (volume.format == "raw" or not change.size):
        raise StorageError(
            f"the replica of '{driver.volid(volume)}' was truncated to {change.size} bytes: let its"
            f" job run. To use what is left, extend it with 'truncate -s {change.recorded_size}'"
        )


def check_claimable(driver: Driver, volume: VolumeName) -> None:
    """Raise StorageError if the replication record would keep a guest from writing to a volume."""
    directory = durable_directory(driver.host.settings, volume.owner or 0)
    volid, path = driver.volid(volume), directory / RECORD
    try:
        record, space = decode_record(path.read_bytes()), os.statvfs(directory)
    except FileNotFoundError:
        return
    except (OSError, ValueError) as err:
        raise StorageError(f"unable to read the replication record '{path}': {err}") from err
    if (entry := record.volumes.get(volid)) is None or (entry == Entry() and record.pending is None):
        return
    if not entry.complete:
        raise StorageError(f"volume '{volid}' is an unfinished replica: let its replication job finish")
    if space.f_flag & os.ST_RDONLY:
        raise StorageError(f"unable to update '{path}': its file system is read-only")
    if not (space.f_bfree or record.is_dispensable):
        raise StorageError(f"unable to update '{path}': its file system is full")


def check_not_overwritten(driver: Driver, volume: VolumeName) -> None:
    """Raise StorageError if a failover would find foreign data in a replica. Raises CfsError.

    On the guest's own node, the administrator may edit the image.
    """
    if (change := find_alteration(driver, volume)) and change.is_write:
        guest = driver.host.cfs.guests().get(volume.owner or 0)
        if guest is not None and guest.node != driver.host.node:
            raise StorageError(
                f"another program has written to the replica of '{driver.volid(volume)}': let its job run"
            )
