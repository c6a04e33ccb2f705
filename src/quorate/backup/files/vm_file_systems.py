"""The file systems on a VM's disks as one tree, with a directory for each. Raises BackupError."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Final

from quorate.backup.errors import BackupError
from quorate.backup.files import browser
from quorate.backup.files.browser import Entry, Parts
from quorate.backup.files.guestfs import Appliance, Status

_WITHOUT_FILES: Final = ("swap", "unknown")
_ENCRYPTED: Final = ("crypto_LUKS", "BitLocker")


def file_system_name(device: str, disks: Mapping[str, str]) -> str:
    """Name ``/dev/sda1`` like ``scsi0-part1``, ``/dev/VG/LV`` like ``VG-LV``. ``disks``: by device."""
    device = device.removeprefix("btrfsvol:")
    if (match := re.fullmatch(r"(/dev/sd[a-z]+)(\d*)(/.*)?", device)) and match[1] in disks:
        device = disks[match[1]] + (f"-part{match[2]}" if match[2] else "") + (match[3] or "")
    return device.removeprefix("/dev/").replace("/", "-")


class FileSystems:
    def __init__(self, appliance: Appliance, keys: Sequence[str]) -> None:
        self._appliance, self._mounted = appliance, ""
        disks = dict(zip(appliance.devices(), keys, strict=True))
        self._devices: dict[str, tuple[str, str]] = {}
        for device, kind in appliance.file_systems().items():
            name = file_system_name(device, disks)
            while name in self._devices:
                name += "_"
            if kind not in _WITHOUT_FILES:
                self._devices[name] = device, kind

    def entries(self, path: Parts) -> list[Entry]:
        if not path:
            return [Entry(name, browser.FILE_SYSTEM) for name in self._devices]
        if self.entry(path).is_leaf:
            raise BackupError(f"'{browser.shown(path)}' is not a directory")
        names = self._appliance.names(directory := _inner(path))
        if len(names) > browser.MAX_ENTRIES:
            raise browser.too_many_error(path)
        return list(map(_entry, names, self._appliance.statuses(directory, names)))

    def entry(self, path: Parts) -> Entry:
        """Also mounts its file system."""
        if not path:
            raise BackupError(
                f"choose one of the VM's file systems: {', '.join(self._devices) or 'it has none'}"
            )
        self._mount(path[0])
        found = Entry(path[0], browser.FILE_SYSTEM)
        for end in range(1, len(path)):  # stepwise, since a link could lead into the appliance's own files
            status = None if found.is_leaf else self._appliance.statuses(_inner(path[:end]), [path[end]])[0]
            if status is None:
                raise browser.missing_error(path)
            found = _entry(path[end], status)
        return found

    def write(self, path: Parts, fd: int) -> None:
        is_file = self.entry(path).is_leaf
        (self._appliance.write_file if is_file else self._appliance.write_tar)(_inner(path), fd)

    def _mount(self, name: str) -> None:
        if name not in self._devices:
            raise browser.missing_error((name,))
        device, kind = self._devices[name]
        if kind in _ENCRYPTED:
            raise BackupError(f"'{name}' is encrypted: restore the VM to get its files")
        if name != self._mounted:
            self._mounted = ""
            self._appliance.mount(device)
            self._mounted = name


def _inner(path: Parts) -> str:
    return "/" + "/".join(path[1:])


def _entry(name: str, status: Status | None) -> Entry:
    if status is None:
        return Entry(name, browser.OTHER)
    kind = browser.type_of(status.mode)
    return Entry(name, kind, status.size if kind == browser.FILE else None, status.mtime)
