"""Where a node keeps the replication records of its guests."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from quorate.base.settings import Settings
from quorate.storage.replicas.record import RECORD
from quorate.storage.volumes import SUBVOLUME_IMAGE

DURABLE: Final = "/var/lib/pve-manager/replicas"
"""One directory per VM, with its record and journal."""
RUNTIME: Final = "/run/qemu-server/replicas"
"""One directory per VM, with its locks and the record that belongs to its QEMU process."""
STAGING_LABELS: Final = (LOCAL_STAGING := "staging", SITE_STAGING := "site-staging")
"""A run to a site has a copy of its own, so that a slow link does not hold up the cluster's jobs."""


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


def staging_paths(image: Path, label: str) -> tuple[Path, Path]:
    """Return the staging copy of a container's image, and its record. No storage lists them as volumes."""
    if image.name == SUBVOLUME_IMAGE and not image.parent.name.isdecimal():
        image = image.parent.with_name(f"{image.parent.name}.raw")  # not in the subvolume's snapshots
    return image.with_name(f".{image.name}.{label}"), image.with_name(f".{image.name}.{label}.json")


def remove_staging(image: Path) -> None:
    """Delete an image's staging copies, if it has any. Raises OSError."""
    for label in STAGING_LABELS:
        for path in reversed(staging_paths(image.resolve(), label)):
            if path.exists():
                path.unlink(missing_ok=True)
