"""Where a node keeps the replication records of its VMs."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from quorate.base.settings import Settings
from quorate.storage.replicas.record import RECORD

DURABLE: Final = "/var/lib/pve-manager/replicas"
"""One directory per VM, with its record and journal."""
RUNTIME: Final = "/run/qemu-server/replicas"
"""One directory per VM, with its locks and the record that belongs to its QEMU process."""


def durable_directory(settings: Settings, vmid: int) -> Path:
    return settings.at(f"{DURABLE}/{vmid}")


def runtime_directory(settings: Settings, vmid: int) -> Path:
    return settings.at(f"{RUNTIME}/{vmid}")


def has_record(settings: Settings, vmid: int) -> bool:
    """Return whether this node is the source or the target of a VM's replication by dirty bitmaps."""
    return (durable_directory(settings, vmid) / RECORD).exists()


def is_tracked(settings: Settings, vmid: int) -> bool:
    """Return whether the VM's QEMU may have dirty bitmaps that are worth saving."""
    return (runtime_directory(settings, vmid) / RECORD).exists()
