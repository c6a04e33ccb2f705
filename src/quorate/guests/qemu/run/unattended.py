"""What an HA start does without, because a running VM matters more: ISO images and pending changes that are
not available on this node. The config is left as it is."""

from __future__ import annotations

from collections.abc import Mapping

from quorate.config.guest import GuestFile
from quorate.guests.qemu.config.changes import SECTION
from quorate.guests.qemu.config.drives import EMPTY, Drive, drives, volumes
from quorate.node.host import Host
from quorate.storage.names import StorageError
from quorate.storage.storages import Storages


def can_apply_pending(host: Host, file: GuestFile) -> bool:
    """Return whether this node has all volumes that the pending changes add; warn if not."""
    for key, volume in volumes(file[SECTION].values if SECTION in file else {}):
        if (problem := _find_problem(host, volume)) is not None:
            host.out.warning(f"starting without the pending changes, since '{key}' is unusable: {problem}")
            return False
    return True


def without_missing_isos(host: Host, conf: Mapping[str, str]) -> dict[str, str]:
    """Return the config with an empty drive for each ISO image that this node lacks; warn about each."""
    usable = dict(conf)
    try:
        isos = [(key, drive) for key, drive in drives(conf) if drive.volume and drive.content == "iso"]
    except ValueError:
        return usable  # the start reports the invalid line
    for key, drive in isos:
        if drive.is_cdrom and (problem := _find_problem(host, drive.file)) is not None:
            host.out.warning(f"starting with an empty drive '{key}': {problem}")
            usable[key] = Drive(EMPTY, drive.options).to_text()
    return usable


def _find_problem(host: Host, volume: str) -> str | None:
    try:
        Storages(host).info(volume)
    except StorageError as err:
        return str(err)
    return None
