"""The data loss that the administrator accepts for a guest: ``/etc/pve/protection/VMID.json``.

It has a file of its own because Proxmox VE nodes drop unknown keys from theirs. Raises CfsError.
"""

from __future__ import annotations

import json
from typing import Final

from quorate.cfs.client import Cfs

DIRECTORY: Final = "protection"
VERSION: Final = 1
UNREADABLE: Final = 0
"""The limit of a damaged file, which no replica meets."""


def objective_path(vmid: int) -> str:
    return f"{DIRECTORY}/{vmid}.json"


def read_max_loss(cfs: Cfs, vmid: int) -> int | None:
    """Return seconds; None if the guest has no limit."""
    try:
        values = json.loads(cfs.read(objective_path(vmid)))
        return max(int(values["max_loss"]), UNREADABLE) if values["version"] == VERSION else UNREADABLE
    except FileNotFoundError:
        return None
    except (ValueError, TypeError, KeyError, OverflowError):
        return UNREADABLE


def write_max_loss(cfs: Cfs, vmid: int, seconds: int) -> None:
    cfs.make_directory(DIRECTORY)
    cfs.write(objective_path(vmid), json.dumps({"version": VERSION, "max_loss": seconds}).encode() + b"\n")
