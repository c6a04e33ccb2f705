"""Keeps the cluster's record of each guest's last good backup (`config.backup.status`). Raises CfsError."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from quorate.backup.archives.origin import Store, own_archives, read_origin
from quorate.cfs.client import Cfs
from quorate.config.backup.owners import Period, owners_path, parse_periods
from quorate.config.backup.status import DIRECTORY, BackupStatus, parse_status, status_path
from quorate.storage.archive_names import parse_backup_name

MAX_ERROR: Final = 300


def read_status(cfs: Cfs, vmid: int) -> BackupStatus:
    try:
        return parse_status(cfs.read(status_path(vmid)))
    except FileNotFoundError:
        return BackupStatus()


def read_periods(cfs: Cfs, vmid: int) -> list[Period]:
    try:
        return parse_periods(cfs.read(owners_path(vmid)))
    except FileNotFoundError:
        return []


def record_success(
    cfs: Cfs,
    vmid: int,
    time: float,
    archive: str,
    node: str,
    disks: list[str] | None = None,
    *,
    pending: dict[str, str] | None = None,
    outgoing: dict[str, str] | None = None,
) -> None:
    status = BackupStatus(time=int(time), archive=archive, node=node, disks=disks, pending=pending or None)
    previous = read_status(cfs, vmid)
    # No earlier backup contains a volume that was pending during the previous one
    attached = (previous.attached or {}) | dict.fromkeys(previous.pending or (), int(time))
    _write(cfs, vmid, replace(status, outgoing=outgoing or None, attached=attached or None))


def record_failure(cfs: Cfs, vmid: int, time: float, error: str) -> None:
    text = " ".join(error.split())[:MAX_ERROR]
    _write(cfs, vmid, replace(read_status(cfs, vmid), error=text, error_time=int(time)))


def record_skipped(cfs: Cfs, vmids: Iterable[int], node: str, time: float, error: str) -> None:
    """Record a run's failure for those of its guests that are on ``node``."""
    guests = cfs.guests()
    for vmid in vmids:
        if vmid in guests and guests[vmid].node == node:
            record_failure(cfs, vmid, time, error)


def record_verified(cfs: Cfs, directory: Store, name: str, node: str | None, time: float) -> None:
    """Record a verification if it was of the guest's last good backup. ``node``: as for `retract`."""
    if (archive := parse_backup_name(name)) is not None and archive.vmid is not None:
        status = read_status(cfs, archive.vmid)
        if status.archive == directory.label(name) and node in (None, status.node):
            _write(cfs, archive.vmid, replace(status, verified=int(time)))


def retract(cfs: Cfs, directory: Store, name: str, node: str | None) -> None:
    """Stop counting a deleted or damaged archive as the last good one; the one before it takes its place.

    ``node``: the node that has the directory, None if all share it. Also raises BackupError.
    """
    archive = parse_backup_name(name)
    if archive is None or archive.vmid is None or archive.started is None:
        return
    status = read_status(cfs, archive.vmid)
    if status.archive != directory.label(name):
        return
    # A recorded node name that matches no member is this node's name from before a rename
    if node not in (None, status.node) and status.node in cfs.members().nodes:
        return
    listing = directory.listing(archive.kind, archive.vmid)
    if (origin := read_origin(cfs, archive.vmid)) is not None:
        listing = own_archives(origin, directory, listing)
    earlier = [
        (other.time, directory.label(other.name))
        for other in listing.archives
        if other.started is not None and other.started < archive.started
    ]
    time, label = max(earlier) if earlier else (None, None)
    _write(cfs, archive.vmid, replace(status, time=time, archive=label, verified=None, disks=None))


def _write(cfs: Cfs, vmid: int, status: BackupStatus) -> None:
    if not cfs.exists(DIRECTORY):
        cfs.make_directory(DIRECTORY)
    cfs.write(status_path(vmid), status.to_bytes())
