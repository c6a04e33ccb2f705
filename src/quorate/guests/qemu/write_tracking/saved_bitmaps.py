"""Keeps the bitmaps of incremental backups while a VM is stopped.

Only for image files: their ctime proves that nothing wrote to them meanwhile. A block device has no such
proof. A failure here is a warning, and makes the next backup read the whole disk.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from itertools import pairwise
from pathlib import Path
from typing import Any, Final, NamedTuple

from quorate.base.errors import QuorateError
from quorate.base.records import Record
from quorate.guests.core.errors import GuestError
from quorate.guests.qemu.disk_view import graph
from quorate.guests.qemu.disk_view.locks import Purpose, socket_path
from quorate.guests.qemu.qmp.kept_monitor import KeptMonitor
from quorate.guests.qemu.run.runtime import RuntimeFiles
from quorate.guests.qemu.write_tracking.backup_bitmaps import BackupBitmaps
from quorate.guests.qemu.write_tracking.markers import running_marker, saved_path
from quorate.node.host import Host
from quorate.storage.replicas.clusters import Ranges, covering, decode_ranges, encode_ranges
from quorate.storage.stall import BackgroundSteps

MAX_RANGES: Final = 2000
"""Of a saved bitmap; a start spends one command on each. Beyond it the smallest gaps count as dirty."""
FLUSH_TIMEOUT: Final = 30.0
_OWNS_ITS_DISKS: Final = ("running", "paused", "prelaunch", "shutdown", "suspended")
"""After a migration, reading a bitmap would reactivate the disks that the target now writes."""


class SavedDisk(NamedTuple):
    fingerprint: str
    bitmaps: Mapping[str, Ranges]


def fingerprint(path: str) -> str | None:
    """Flush an image file, and return what changes with each write to it. Raises OSError, StorageError."""
    found: list[os.stat_result] = []

    def steps() -> Iterator[None]:
        if path.startswith("/") and stat.S_ISREG(Path(path).stat().st_mode):
            with Path(path).open("rb") as file:  # on NFS, only opening it revalidates the attributes
                os.fsync(file.fileno())
                found.append(os.fstat(file.fileno()))
        yield

    BackgroundSteps(steps()).wait(f"flushing '{path}'", FLUSH_TIMEOUT)
    return next(
        (f"{path}:{each.st_ino}:{each.st_size}:{each.st_mtime_ns}:{each.st_ctime_ns}" for each in found), None
    )


def read_saved(host: Host, vmid: int) -> dict[str, SavedDisk]:
    """Return them by key, valid or not."""

    def parse(values: Any) -> dict[str, SavedDisk]:
        return {
            key: SavedDisk(str(mark), {name: decode_ranges(lengths) for name, lengths in bitmaps.items()})
            for key, (mark, bitmaps) in values["disks"].items()
        }

    return _record(host, vmid).read_if_valid(parse) or {}


def write_saved(host: Host, vmid: int, disks: Mapping[str, SavedDisk]) -> None:
    """Raises GuestError."""
    values = {
        key: (mark, {name: encode_ranges(coarsened(ranges)) for name, ranges in bitmaps.items()})
        for key, (mark, bitmaps) in disks.items()
    }
    _record(host, vmid).write({"disks": values} if values else None)


def coarsened(ranges: Ranges, limit: int = MAX_RANGES) -> Ranges:
    gaps = sorted(((left[1], right[0]) for left, right in pairwise(ranges)), key=lambda gap: gap[0] - gap[1])
    return covering(sorted([*ranges, *gaps[limit - 1 :]]))


def claim(host: Host, vmid: int) -> dict[str, SavedDisk]:
    """Before a start: return the bitmaps of unchanged files, and durably forget all. Raises GuestError."""
    saved, valid = read_saved(host, vmid), {}
    write_saved(host, vmid, {})
    for key, disk in saved.items():
        with _tolerating(host, vmid), suppress(FileNotFoundError):
            if fingerprint(_path_of(disk)) == disk.fingerprint:
                valid[key] = disk
    return valid


def attach(host: Host, vmid: int, claimed: Mapping[str, SavedDisk]) -> None:
    """Add the bitmaps to a QEMU whose guest has not run yet."""
    with _tolerating(host, vmid), closing(KeptMonitor(host, vmid)) as monitor:
        running_marker(host.settings, vmid).touch()
        bitmaps = BackupBitmaps(monitor)
        for key, disk in claimed.items():
            if key in bitmaps.drives and bitmaps.filename(key) == _path_of(disk):
                for name, dirty in disk.bitmaps.items():
                    bitmaps.add_marked(key, name, dirty)


def save_and_quit(host: Host, vmid: int, monitor: KeptMonitor, quit_qemu: Callable[[], bool]) -> bool:
    """Save the bitmaps of a guest that cannot run any more; return the result of ``quit_qemu``."""
    found: dict[str, tuple[str, dict[str, Ranges]]] = {}
    if (
        running_marker(host.settings, vmid).exists()
        and not RuntimeFiles(host.settings, vmid).standby.exists()
    ):
        with _tolerating(host, vmid):
            if monitor.execute("query-status")["status"] in _OWNS_ITS_DISKS:
                found = _read_all(monitor, socket_path(host.settings, vmid))
    if (has_exited := quit_qemu()) and found:
        with _tolerating(host, vmid):
            disks = {
                key: SavedDisk(mark, dirty)
                for key, (path, dirty) in found.items()
                if (mark := fingerprint(path))
            }
            write_saved(host, vmid, disks)
    return has_exited


def _read_all(monitor: KeptMonitor, socket: Path) -> dict[str, tuple[str, dict[str, Ranges]]]:
    bitmaps, copy, found = (
        BackupBitmaps(monitor),
        graph.name_of(Purpose.BACKUP, "exit", graph.Role.BITMAP),
        {},
    )
    for key, drive in bitmaps.drives.items():
        if names := bitmaps.names(key):
            graph.start_server(monitor, socket)
            dirty = {
                name: covering(graph.dirty_ranges(monitor, socket, copy, drive.node, [name]))
                for name in names
            }
            found[key] = bitmaps.filename(key), dirty
    return found


def _path_of(disk: SavedDisk) -> str:
    return disk.fingerprint.rsplit(":", 4)[0]


def _record(host: Host, vmid: int) -> Record:
    return Record(saved_path(host.settings, vmid), GuestError, version=1)


@contextmanager
def _tolerating(host: Host, vmid: int) -> Iterator[None]:
    try:
        yield
    except (QuorateError, OSError) as err:
        host.out.warning(f"the next backup of VM {vmid} has to read all of its disks: {err}")
