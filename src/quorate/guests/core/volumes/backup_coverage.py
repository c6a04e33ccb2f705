"""Keeps a guest's last backup from counting for another disk under the same key."""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace

from quorate.base.errors import raising
from quorate.cfs.client import Cfs, CfsError
from quorate.config.backup.status import parse_status, status_path
from quorate.guests.core.errors import GuestError
from quorate.guests.core.replicas.entries import entries


def new_volumes(current: Mapping[str, str], values: Mapping[str, str]) -> dict[str, str]:
    """Return by key the volumes that ``values`` would attach to the config ``current``."""
    present = {entry.key: entry.volume for entry in entries(current)}
    return {entry.key: entry.volume for entry in entries(values) if entry.volume != present.get(entry.key)}


def mark_unsaved(cfs: Cfs, vmid: int, current: Mapping[str, str], values: Mapping[str, str]) -> None:
    """Call before ``values`` are set in the config ``current``. Raises GuestError."""
    if not (replaced := new_volumes(current, values)):
        return
    with raising(GuestError, CfsError), suppress(FileNotFoundError):
        status = parse_status(cfs.read(status_path(vmid)))
        if status.time is not None:
            kept = status.disks and [key for key in status.disks if key not in replaced]
            attached = (status.attached or {}) | dict.fromkeys(replaced, int(time.time()))
            cfs.write(status_path(vmid), replace(status, disks=kept, attached=attached).to_bytes())
