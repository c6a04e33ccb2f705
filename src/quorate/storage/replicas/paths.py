"""Where a node keeps the replication records of its guests."""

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


def staging_paths(image: Path) -> tuple[Path, Path]:
    """Return the staging copy of a container's image, and its record. No storage lists them as volumes."""
    return image.with_name(f".{image.name}.staging"), image.with_name(f".{image.name}.staging.json")


def remove_staging(image: Path) -> None:
    """Delete an image's staging copy, if it has one. Raises OSError."""
    for path in reversed(staging_paths(image.resolve())):
        if path.exists():
            path.unlink(missing_ok=True)
