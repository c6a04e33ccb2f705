"""The file in which a node notes an unfinished run to it. Cheap to import: every start checks for one."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from quorate.base.settings import Settings

DIRECTORY: Final = "/var/lib/pve-manager/replica-snapshots"


def marker_path(settings: Settings, vmid: int) -> Path:
    return settings.at(f"{DIRECTORY}/{vmid}.json")


def marked_guests(settings: Settings) -> list[int]:
    return sorted(int(path.stem) for path in settings.at(DIRECTORY).glob("*.json") if path.stem.isdecimal())
