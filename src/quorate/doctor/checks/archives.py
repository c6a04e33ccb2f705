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
    """Check those of this node's guests, on its own and on shared storages. Raises CfsError, OSError."""
    if not host.cfs.exists(DIRECTORY):
        return []
    return _missing(host, {vmid for vmid, guest in host.cfs.guests().items() if guest.node == host.node})


def check_left_archives(host: Host) -> list[Trouble]:
    """Check those that this node wrote for guests that are elsewhere now. Raises CfsError, OSError.

    Only each guest's record shows them, so the cost grows with the whole cluster.
    """
    if not host.cfs.exists(DIRECTORY):
        return []
    others = (vmid for vmid, guest in host.cfs.guests().items() if guest.node != host.node)
    return _missing(
        host,
        {
            vmid
            for vmid in others
            if any(copy.node == host.node for copy in read_status(host.cfs, vmid).copies())
        },
    )


def _missing(host: Host, vmids: set[int]) -> list[Trouble]:
    if not vmids:
        return []
    storages, troubles = Storages(host), []
    shared = {
        name
        for name, storage in storages.definitions().items()
        if storage.shared and storage.is_for(host.node)
    }
    for guest, status in (
        (each, copy) for each in read_protection(host.settings, vmids) for copy in each.watched_copies()
    ):
        vmid, archive = guest.vmid, status.archive or ""
        if host.node != status.node and (host.node != guest.node or status.target not in shared):
            continue
        with suppress(StorageError):  # the guest's protection shows a storage that was removed
            path = Path(archive if archive.startswith("/") else storages.path(archive))
            # Read again: a new backup may have pruned it meanwhile
            if not path.exists() and status in read_status(host.cfs, vmid).copies():
                evidence = f"guest {vmid}: '{archive}' was not found on {host.node}"
                options = guest.options_on(status.target)
                commands = (
                    "pvesm status",
                    f"{guest.node}# {backup_command(vmid, status.target, options)}  # if it was deleted",
                )
                troubles.append(
                    Trouble(Kind.BACKUP_UNAVAILABLE, evidence, commands, f"guest/{vmid}", status.target)
                )
    return troubles
