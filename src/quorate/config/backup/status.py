"""``backup-status/VMID.json``: a guest's last good backup, and the error of a later attempt. Pure.

Only the node that owns the guest writes the file. Any node can read it, even when the target is down.
"""

from __future__ import annotations

import json
from dataclasses import asdict
from typing import Final

from quorate.base.dataclass import dataclass

DIRECTORY: Final = "backup-status"
VERSION: Final = 1
_LATER: Final = {"verified": int, "disks": list, "pending": dict, "outgoing": dict, "attached": dict}
"""Keys that are written only if they are set."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupStatus:
    time: int | None = None
    """When the last good backup started."""
    archive: str | None = None
    """Its volume ID, or its path."""
    node: str | None = None
    """The node that wrote it."""
    error: str | None = None
    error_time: int | None = None
    verified: int | None = None
    """When the last good backup was last read back and found intact."""
    disks: list[str] | None = None
    """The keys of the disks that it contains, if they are known."""
    pending: dict[str, str] | None = None
    """By key, the volumes that were still waiting to be attached."""
    outgoing: dict[str, str] | None = None
    """The volumes that those were to replace. Any other name may be the replacement's after a move."""
    attached: dict[str, int] | None = None
    """When each key last got another volume. Outlives the backup, since an older one may take its place."""

    def lacks(self, key: str, volume: str) -> bool:
        """Return whether the backup is known not to contain this disk of the current config."""
        if (self.pending or {}).get(key) == volume or (self.outgoing or {}).get(key, volume) != volume:
            return True
        if self.disks is not None:
            return key not in self.disks
        attached = (self.attached or {}).get(key, 0)
        return not isinstance(attached, int) or attached > (self.time or 0)

    def to_bytes(self) -> bytes:
        values = {key: value for key, value in asdict(self).items() if key not in _LATER or value is not None}
        return json.dumps({"version": VERSION, **values}).encode() + b"\n"


def status_path(vmid: int) -> str:
    return f"{DIRECTORY}/{vmid}.json"


def origin_path(vmid: int) -> str:
    """Return the file with the random ID that the guest's archives carry."""
    return f"{DIRECTORY}/{vmid}.origin"


def parse_status(content: bytes) -> BackupStatus:
    """Return an empty status for a damaged file, or one of another version."""
    try:
        data = json.loads(content)
    except ValueError:
        return BackupStatus()
    if not isinstance(data, dict) or data.get("version") != VERSION:
        return BackupStatus()
    types = {"time": int, "archive": str, "node": str, "error": str, "error_time": int, **_LATER}
    return BackupStatus(**{key: data[key] for key, kind in types.items() if isinstance(data.get(key), kind)})
