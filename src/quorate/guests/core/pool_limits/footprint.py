"""What one guest's config counts against the limits of its pool, for both guest types. No I/O."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from quorate.cfs.guest_records.loose_volumes import volume_key
from quorate.config.guest import PENDING, GuestFile, is_true
from quorate.guests.core.config.pending import deleted_keys
from quorate.guests.core.config.sizes import parse_size
from quorate.guests.core.config.sizing import DEFAULT_MEMORY, GIB, MIB, default_value
from quorate.schema.properties import properties
from quorate.storage.names import StorageError, parse_any_name

MISSING: Final = -1
"""The measured size of a volume that does not exist."""
SMALL_SIZE: Final = 4 * MIB
"""The most that a new EFI disk, TPM state or cloud-init drive needs, whatever size is requested."""

_VOLUME: Final = re.compile(r"(?:ide|scsi|virtio|sata|efidisk|tpmstate|mp|unused)\d+|rootfs|vmstate")
_FIRMWARE: Final = ("efidisk0", "tpmstate0")
_REQUEST: Final = re.compile(r"(?:[^/:\s]+:)?(\d+(?:\.\d+)?)")
_NEW_CLOUD_INIT: Final = re.compile(r"[^/:\s]+:cloudinit")
_PLACEHOLDER_LOCKS: Final = ("create", "clone", "destroyed")
_NEW: Final = "+"
"""Begins the name of a volume that is still to be allocated. No storage ID does."""

Volumes = Mapping[str, int | None]
"""Bytes by volume ID; None if the config gives no size."""


class Footprint(NamedTuple):
    """``cores`` is None for a container that may use all CPUs of its node. ``memory``: bytes."""

    cores: int | None
    memory: int
    volumes: Volumes


NOTHING: Final = Footprint(0, 0, {})


class Space(NamedTuple):
    """``size`` is the bytes of all volumes except the ``unmeasured`` and the ``unbounded`` ones."""

    size: int
    unmeasured: list[str]
    unbounded: list[str]


def footprint(kind: str, file: GuestFile) -> Footprint:
    """Count the larger of each current and pending value, and each volume of any section once.

    So neither a start nor a revert can raise usage. The RAM of a hibernated VM is left out.
    """
    current = dict(file.current.values)
    current.pop("vmstate", None)
    versions = [current]
    if PENDING[kind] in file:
        deleted, merged = deleted_keys(file[PENDING[kind]]), {**current, **file[PENDING[kind]].values}
        versions.append({key: value for key, value in merged.items() if key not in deleted})
    sections = (current, *(file[name].values for name in file))
    volumes = merged_volumes(*(each for section in sections for each in _entries(kind, section)))
    running = [options_footprint(kind, values) for values in versions if _can_run(values)]
    cores = [each.cores for each in running]
    return Footprint(
        None if None in cores else max(filter(None, cores), default=0),
        max((each.memory for each in running), default=0),
        volumes,
    )


def options_footprint(kind: str, values: Mapping[str, str]) -> Footprint:
    """Count one config section as a guest that can run, even if it is to become a template."""
    memory = _number(default_value(values.get("memory", ""), "current"))
    volumes = merged_volumes(*_entries(kind, values))
    return Footprint(_TYPES[kind].cores(values), memory * MIB if memory else DEFAULT_MEMORY, volumes)


def named_volumes(values: Mapping[str, str]) -> Iterator[tuple[str, str, int | None]]:
    """Yield key, volume ID and ``size`` of the guests' volumes in these options, also unused ones."""
    for key in filter(_VOLUME.fullmatch, values):
        options, size = properties(values[key], "file"), None
        volid = options.get("file") or options.get("volume", "")
        if _is_counted(volid, is_cdrom=options.get("media") == "cdrom"):
            with suppress(ValueError):
                size = parse_size(options.get("size", ""))
            yield key, volid, size


def attached_volumes(values: Mapping[str, str]) -> Iterator[tuple[str, str, int | None]]:
    """Yield key, volume ID and ``size`` of the disks that a clone of this section gets."""
    for key, volid, size in named_volumes(values):
        if not key.startswith(("unused", "vmstate")):
            yield key, volid, size


def new_volume(kind: str, key: str) -> str:
    """Return the name in a `Footprint` of the volume that is to be allocated for an option."""
    return f"{_NEW}{key}:{_TYPES[kind].new_name}"


def is_new(volid: str) -> bool:
    return volid.startswith(_NEW)


def merged_volumes(*groups: Volumes) -> Volumes:
    """List each volume once, with its largest size. A linked clone has IDs with and without its base."""
    names: dict[tuple[str, str], str] = {}
    merged: dict[str, int | None] = {}
    for volid, size in (item for group in groups for item in group.items()):
        name = names.setdefault(volume_key(volid), volid)
        merged[name] = max((each for each in (merged.get(name), size) if each is not None), default=None)
    return merged


def space_of(volumes: Volumes, measured: Mapping[str, int]) -> Space:
    """Add up volumes, each with the larger of its size in the config and its ``measured`` one."""
    sizes = {volume_key(volid): size for volid, size in measured.items()}
    total, unmeasured, unbounded = 0, [], []
    for volid, noted in volumes.items():
        real = sizes.get(volume_key(volid), noted)
        if real is None:
            unmeasured.append(volid)
        elif real == 0 and volume_key(volid)[1].startswith("subvol-"):
            unbounded.append(volid)
        else:
            total += max(real, noted or 0)
    return Space(total, unmeasured, unbounded)


def guest_space(volumes: Volumes, measured: Mapping[str, int]) -> Space:
    """Like `space_of`. A volume that a migration has renamed keeps its size until it is measured again."""
    space = space_of(volumes, measured)
    if not space.unmeasured:
        return space
    named = {*map(volume_key, volumes)}
    former = sum(max(size, 0) for volid, size in measured.items() if volume_key(volid) not in named)
    return space._replace(size=space.size + former)


def _can_run(values: Mapping[str, str]) -> bool:
    is_placeholder = values.get("lock") in _PLACEHOLDER_LOCKS and all(
        key.startswith(("lock", "unused")) for key in values
    )
    return not (is_placeholder or is_true(values.get("template")))


def _entries(kind: str, values: Mapping[str, str]) -> Iterator[Volumes]:
    for key, volid, size in named_volumes(values):
        if (request := _REQUEST.fullmatch(volid)) and key not in _FIRMWARE:
            yield {new_volume(kind, key): round(float(request[1]) * GIB)}
        elif request or _NEW_CLOUD_INIT.fullmatch(volid):
            yield {new_volume(kind, key): SMALL_SIZE}
        else:
            yield {volid: size}


def _is_counted(volid: str, *, is_cdrom: bool) -> bool:
    """The volume's name decides, so that a disk cannot be hidden in a CD drive."""
    if _REQUEST.fullmatch(volid):
        return not is_cdrom
    if volid.startswith("/") or ":" not in volid:
        return False
    try:
        return parse_any_name(volid.partition(":")[2]).content == "images"
    except StorageError:
        return not is_cdrom or _NEW_CLOUD_INIT.fullmatch(volid) is not None


def _number(text: str) -> int | None:
    return int(text) or None if text.isdecimal() and len(text) < 30 else None


class _Type(NamedTuple):
    cores: Callable[[Mapping[str, str]], int | None]
    new_name: str
    """Of a new volume. With size 0, a container's is a directory tree that can fill its storage."""


_TYPES: Final = {
    "qemu": _Type(
        lambda values: (_number(values.get("sockets", "")) or 1) * (_number(values.get("cores", "")) or 1),
        "vm-new",
    ),
    "lxc": _Type(lambda values: _number(values.get("cores", "")), "subvol-new"),
}
