"""Changes of a container's config, which all pass through its pending section (guests 1.4). Pure.

A volume that loses its mount point becomes ``unusedN``. Volumes to free are returned to the caller.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final

from quorate.config.guest import PENDING, GuestFile
from quorate.config.keyvalue import KeyValues
from quorate.guests.core.config.live_flags import VOLUME_FLAGS, with_flags
from quorate.guests.core.config.pending import deleted_keys, set_deleted_keys
from quorate.guests.lxc.config.options import (
    MOUNT_POINTS,
    UNUSED,
    VOLUMES,
    MountPoint,
    free_unused,
    section_values,
    set_value,
)
from quorate.schema.properties import properties
from quorate.storage.names import guest_of

SECTION: Final = PENDING["lxc"]
IMMEDIATE: Final = frozenset(
    (
        "cmode",
        "description",
        "hookscript",
        "hostname",
        "lock",
        "onboot",
        "protection",
        "startup",
        "tags",
        *UNUSED,
    )
)
"""Options that are stored at once, also while the container runs."""
REQUIRED: Final = ("memory", "ostype", "rootfs")
"""They cannot be deleted."""


def pending_changes(file: GuestFile) -> dict[str, str | None]:
    """Return the pending values by key; None for a key that is to be deleted. Deletions come first."""
    if SECTION not in file:
        return {}
    values = section_values(file[SECTION])
    values.pop("delete", None)
    return {**dict.fromkeys(deleted_keys(file[SECTION])), **values}


def coming(file: GuestFile) -> dict[str, str]:
    """Return the options as they will be from the next start."""
    merged = {**section_values(file.current), **pending_changes(file)}
    return {key: value for key, value in merged.items() if value is not None}


def put_pending(file: GuestFile, vmid: int, changes: Mapping[str, str | None]) -> None:
    """Record new values (None: deletions). Setting the current value removes a pending change."""
    before, current = pending_changes(file), section_values(file.current)
    _write_pending(file, {k: value for k, value in {**before, **changes}.items() if value != current.get(k)})
    for key in changes:
        if key not in UNUSED:
            _keep_as_unused(file, vmid, _volume(key, before.get(key)))


def commit(file: GuestFile, vmid: int, keys: Iterable[str]) -> list[str]:
    """Make the pending changes of these keys current; return the volumes to free after writing the file."""
    waiting, released = pending_changes(file), []
    for key in [key for key in keys if key in waiting]:
        released.append((key, _volume(key, file.current.values.get(key))))
        set_value(file.current, key, waiting.pop(key))
    _write_pending(file, waiting)
    mounted = {_image(volid) for key, volid in _volumes(file.current) if key not in UNUSED}
    for key, volid in _volumes(file.current):
        if key in UNUSED and _image(volid) in mounted:
            del file.current.values[key]
    for key, old in released:
        if key not in UNUSED:
            _keep_as_unused(file, vmid, old)
    return [
        volid
        for key, volid in released
        if key in UNUSED and volid and guest_of(volid) == vmid and not _is_named(volid, file, file)
    ]


def commit_flags(file: GuestFile, keys: Iterable[str]) -> None:
    """Make the pending `VOLUME_FLAGS` of these mount points current, unless they are for another volume."""
    waiting, current = pending_changes(file), file.current.values
    for key in keys:
        if key in MOUNT_POINTS and key in current and (text := waiting.get(key)):
            with suppress(ValueError):  # an invalid value is replaced as a whole
                old, new = MountPoint.parse(key, current[key]), MountPoint.parse(key, text)
                if old.volume == new.volume or (old.volid and _image(old.volume) == _image(new.volume)):
                    options = with_flags(old.options, new.options, VOLUME_FLAGS)
                    if options | {"size": ""} == {**new.options, "size": ""}:
                        set_value(file.current, key, waiting.pop(key))
                    elif options != old.options:
                        current[key] = MountPoint(key, old.volume, options).to_text()
    _write_pending(file, waiting)


def _keep_as_unused(file: GuestFile, vmid: int, volid: str | None) -> None:
    if volid and guest_of(volid) == vmid and not _is_named(volid, file, [SECTION] if SECTION in file else []):
        file.current.values[free_unused(coming(file) | dict(file.current.values))] = volid


def _is_named(volid: str, file: GuestFile, sections: Iterable[str]) -> bool:
    return any(
        _image(other) == _image(volid)
        for section in (file.current, *(file[name] for name in sections))
        for _, other in _volumes(section)
    )


def _volumes(section: KeyValues) -> list[tuple[str, str]]:
    return [(key, volid) for key in section.values if (volid := _volume(key, section.values[key]))]


def _volume(key: str, value: str | None) -> str | None:
    """Also reads a value that is invalid otherwise, so that it can be deleted."""
    volume = properties(value or "", "volume").get("volume", "") if key in VOLUMES else ""
    return volume if ":" in volume and not volume.startswith("/") else None


def _image(volid: str) -> tuple[str, str]:
    """A linked clone is the same volume with and without its base in the ID."""
    storage, _, name = volid.partition(":")
    return storage, name.rpartition("/")[2]


def _write_pending(file: GuestFile, changes: Mapping[str, str | None]) -> None:
    if changes == pending_changes(file) and (changes or SECTION not in file):
        return
    file.remove_section(SECTION)
    if changes:
        section = file.section(SECTION)
        set_deleted_keys(section, {key: False for key, value in changes.items() if value is None})
        for key, value in changes.items():
            set_value(section, key, value)
