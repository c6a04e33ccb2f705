"""Reads and changes a guest's `config.backup.status`. Raises CfsError."""

from __future__ import annotations

from collections.abc import Callable

from quorate.cfs.client import Cfs
from quorate.config.backup.status import DIRECTORY, BackupStatus, parse_status, status_path


def read_status(cfs: Cfs, vmid: int) -> BackupStatus:
    try:
        return parse_status(cfs.read(status_path(vmid)))
    except FileNotFoundError:
        return BackupStatus()


def update_status(cfs: Cfs, vmid: int, change: Callable[[BackupStatus], BackupStatus]) -> None:
    """Apply a pure ``change`` under a lock: any node may verify or delete a backup during a run."""
    if change(before := read_status(cfs, vmid)).to_bytes() == before.to_bytes():
        return
    cfs.require_quorate()
    with cfs.lock(f"backup-status-{vmid}"):
        cfs.make_directory(DIRECTORY)
        cfs.write(status_path(vmid), change(read_status(cfs, vmid)).to_bytes())
