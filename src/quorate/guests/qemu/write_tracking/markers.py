"""Whether a VM has dirty bitmaps. Light enough for daemons and for every start."""

from __future__ import annotations

from pathlib import Path

from quorate.base.settings import Settings
from quorate.guests.qemu.run.runtime import RuntimeFiles
from quorate.storage.replicas.paths import is_tracked


def running_marker(settings: Settings, vmid: int) -> Path:
    """Return the file that exists while the VM's QEMU may have bitmaps for backups."""
    return RuntimeFiles(settings, vmid).path("backup-bitmaps")


def saved_path(settings: Settings, vmid: int) -> Path:
    """Return the file that has those bitmaps while the VM is stopped."""
    return settings.at(f"/var/lib/pve-manager/backup-bitmaps/{vmid}.json")


def has_bitmaps(settings: Settings, vmid: int) -> bool:
    """Return whether the VM's QEMU may have any that are worth saving."""
    return is_tracked(settings, vmid) or running_marker(settings, vmid).exists()
