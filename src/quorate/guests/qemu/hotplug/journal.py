"""Stores a VM's hot-plug journal among its runtime files, where it lives as long as its QEMU."""

from __future__ import annotations

import json
from typing import Final

from quorate.base.settings import Settings
from quorate.guests.core.errors import GuestError
from quorate.guests.qemu.hotplug.engine import Journal
from quorate.guests.qemu.run.runtime import DIRECTORY, RuntimeFiles

SUFFIX: Final = "hotplug"


def read_journal(settings: Settings, vmid: int) -> Journal:
    """A missing or damaged file counts as empty; the comparison with QEMU then finds any stray device."""
    try:
        values = json.loads(RuntimeFiles(settings, vmid).path(SUFFIX).read_bytes())
        return Journal(key=values["key"], wanted=values["wanted"], requested=frozenset(values["requested"]))
    except (OSError, ValueError, KeyError, TypeError):
        return Journal()


def write_journal(settings: Settings, vmid: int, journal: Journal) -> None:
    """Replace the file atomically, or remove it for an empty journal. Raises GuestError."""
    path = RuntimeFiles(settings, vmid).path(SUFFIX)
    values = {"key": journal.key, "wanted": journal.wanted, "requested": sorted(journal.requested)}
    try:
        if journal == Journal():
            path.unlink(missing_ok=True)
            return
        draft = path.with_name(f"{path.name}.new")
        draft.touch(mode=0o600)
        draft.write_text(json.dumps(values))
        draft.replace(path)
    except OSError as err:
        raise GuestError(f"unable to write '{path}': {err.strerror}") from err


def journaled_vms(settings: Settings) -> list[int]:
    """List the VMs of this node that have a journal."""
    return sorted(
        int(path.stem) for path in settings.at(DIRECTORY).glob(f"*.{SUFFIX}") if path.stem.isdecimal()
    )
