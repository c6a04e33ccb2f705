"""The backup command that findings suggest. Pure."""

from __future__ import annotations

import shlex


def backup_command(vmid: int, storage: str = "STORAGE") -> str:
    """Return a command that prunes nothing: the storage's retention may keep fewer backups than a job's."""
    option = "--dumpdir" if storage.startswith("/") else "--storage"
    return f"vzdump {vmid} --prune-backups keep-all=1 {option} {shlex.quote(storage)}"
