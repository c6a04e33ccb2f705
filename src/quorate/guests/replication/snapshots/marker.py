"""The file in which a node notes an unfinished run to it. Cheap to import: every start checks for one."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

from quorate.base.settings import Settings

if TYPE_CHECKING:
    from quorate.config.guest import GuestFile
    from quorate.node.host import Host

DIRECTORY: Final = "/var/lib/pve-manager/replica-snapshots"


def marker_path(settings: Settings, vmid: int) -> Path:
    return settings.at(f"{DIRECTORY}/{vmid}.json")


def marked_guests(settings: Settings) -> list[int]:
    return sorted(int(path.stem) for path in settings.at(DIRECTORY).glob("*.json") if path.stem.isdecimal())


def recover_replica(host: Host, vmid: int, file: GuestFile) -> None:
    """Call before a stopped guest of this node uses its volumes, with its config lock. Raises GuestError."""
    if marker_path(host.settings, vmid).exists():
        from quorate.guests.replication.snapshots.target import recover

        recover(host, vmid, file)
