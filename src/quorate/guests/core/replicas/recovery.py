"""Completes a replica after an interrupted run. Cheap to import: every start checks for that."""

from __future__ import annotations

from quorate.config.guest import GuestFile
from quorate.guests.core.replicas.snapshots.marker import marker_path
from quorate.node.host import Host


def recover_replica(host: Host, vmid: int, file: GuestFile) -> None:
    """Call before a stopped guest of this node uses its volumes, with its config lock. Raises GuestError."""
    if marker_path(host.settings, vmid).exists():
        from quorate.guests.core.replicas.snapshots.target import recover

        recover(host, vmid, file)
