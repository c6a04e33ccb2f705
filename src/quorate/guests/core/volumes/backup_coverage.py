"""Keeps a guest's last backup from counting for another disk under the same key."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace

from quorate.base.errors import raising
from quorate.cfs.client import Cfs, CfsError
from quorate.config.backup.status import parse_status, status_path
from quorate.guests.core.errors import GuestError
from quorate.guests.core.replicas.entries import entries


def mark_unsaved(cfs: Cfs, vmid: int, current: Mapping[str, str], values: Mapping[str, str]) -> None:
    """Call before ``values`` are set in the config ``current``. Raises GuestError."""
    present = {entry.key: entry.volume for entry in entries(current)}
    replaced = {entry.key for entry in entries(values) if entry.volume != present.get(entry.key)}
    if not replaced:
        return
    with raising(GuestError, CfsError), suppress(FileNotFoundError):
        status = parse_status(cfs.read(status_path(vmid)))
        if status.disks and not replaced.isdisjoint(status.disks):
            kept = [key for key in status.disks if key not in replaced]
            cfs.write(status_path(vmid), replace(status, disks=kept).to_bytes())
