"""Checks that each guest's last archive on each job's target still exists. Blocks on a hanging storage."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from quorate.backup.advice import backup_command
from quorate.backup.overview import read_protection
from quorate.backup.status import read_status
from quorate.config.backup.status import DIRECTORY
from quorate.doctor.problems import Kind, Trouble
from quorate.node.host import Host
from quorate.storage.names import StorageError
from quorate.storage.storages import Storages


def check_archives(host: Host) -> list[Trouble]:
    """Check those on this node's own storages, and its guests' on shared ones. Raises CfsError, OSError."""
    if not host.cfs.exists(DIRECTORY):
        return []
    storages, troubles = Storages(host), []
    shared = {
        name
        for name, storage in storages.definitions().items()
        if storage.shared and storage.is_for(host.node)
    }
    for guest, status in (
        (each, copy) for each in read_protection(host.settings) for copy in each.watched_copies()
    ):
        vmid, archive = guest.vmid, status.archive or ""
        if host.node != status.node and (host.node != guest.node or status.target not in shared):
            continue
        with suppress(StorageError):  # the guest's protection shows a storage that was removed
            path = Path(archive if archive.startswith("/") else storages.path(archive))
            # Read again: a new backup may have pruned it meanwhile
            if not path.exists() and status in read_status(host.cfs, vmid).copies():
                evidence = f"guest {vmid}: '{archive}' was not found on {host.node}"
                commands = (
                    "pvesm status",
                    f"{guest.node}# {backup_command(vmid, status.target)}  # if it was deleted",
                )
                troubles.append(
                    Trouble(Kind.BACKUP_UNAVAILABLE, evidence, commands, f"guest/{vmid}", status.target)
                )
    return troubles
