"""The host's side of a drive: which file QEMU opens, and how. The same in every layout. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from quorate.config.guest import is_true
from quorate.guests.core.config.sizing import MIB
from quorate.guests.qemu.config.drives import DISKS, EMPTY, HOST_DRIVE, Drive, drive_of, format_problem
from quorate.guests.qemu.disks.volume_access import (
    VolumeAccess,
    cache_mode,
    escaped,
    fallback_aio,
    protocol_options,
)
from quorate.guests.qemu.hardware.context import CommandLineError, NodeFacts
from quorate.guests.qemu.hardware.items import BlockBackend

_DIRECTIONS: Final = {"": "total", "_rd": "read", "_wr": "write"}


def backend(key: str, drive: Drive, node: NodeFacts) -> BlockBackend:
    """Return the backend ``drive-KEY``. Raises CommandLineError."""
    name = f"drive-{key}"
    head = f"if=none,id={name}"
    if drive.is_cdrom and drive.file == EMPTY:
        return BlockBackend(name, f"{head},media=cdrom")
    access = node.access_of(drive.volume) if drive.volume else VolumeAccess()
    options = [f"file={escaped(_path(key, drive, node))}", head, f"format={drive.format}"]
    options += protocol_options(access)
    if drive.is_cdrom:
        aio = drive.options.get("aio") or _default_aio(drive, node, access, None)
        options += ["media=cdrom", "readonly=on", f"aio={aio}", *(["cache=none"] if aio == "native" else [])]
    else:
        options += _disk_options(drive, node, access)
    return BlockBackend(name, ",".join(options))


def limits(drive: Drive) -> dict[str, int]:
    """Return a disk's I/O limits by QEMU's names, such as ``bps-read-max``. Raises ValueError."""
    result: dict[str, int] = {}
    for unit in ("bps", "iops"):
        prefix, factor = ("mbps", MIB) if unit == "bps" else (unit, 1)
        for suffix, direction in _DIRECTIONS.items():
            name = f"{unit}-{direction}"
            for key, option, scale in (
                (f"{unit}{suffix}", name, 1),
                (f"{prefix}{suffix}", name, factor),
                (f"{prefix}{suffix}_max", f"{name}-max", factor),
                (f"{unit}{suffix}_length", f"{name}-max-length", 1),
                (f"{unit}{suffix}_max_length", f"{name}-max-length", 1),
            ):
                if key in drive.options:
                    result[option] = int(float(drive.options[key]) * scale)
    return result


def check_formats(conf: Mapping[str, str]) -> None:
    """Refuse a disk, EFI disk or TPM state with a wrong format; older versions stored those."""
    for key in DISKS:
        if key in conf and (problem := format_problem(key, drive_of(key, conf[key]))):
            raise CommandLineError(
                f"'{key}': {problem}. Have an administrator check with 'qemu-img info' that the image refers"
                f" to no other file, then set '{key}' again without 'format', or delete it"
            )


def _path(key: str, drive: Drive, node: NodeFacts) -> str:
    if drive.volume:
        return node.path_of(drive.volume)
    if drive.file == HOST_DRIVE:
        return "/dev/cdrom"
    if not drive.file.startswith("/"):
        raise CommandLineError(f"'{key}': '{drive.file}' is neither a volume nor an absolute path")
    return drive.file


def _disk_options(drive: Drive, node: NodeFacts, access: VolumeAccess) -> list[str]:
    given = drive.options
    cache = cache_mode(access, given)
    options = [f"{name}={given[name]}" for name in ("rerror", "werror") if name in given]
    options.insert(0 if "cache" in given else len(options), f"cache={cache}")
    aio = given.get("aio")
    if not aio or (aio == "native" and access.has_checksums):
        aio = _default_aio(drive, node, access, cache)
    options.append(f"aio={aio}")
    discards = given.get("discard") == "on"
    if discards:
        options.append("discard=on")
    if is_true(given.get("detect_zeroes", "1")):
        options.append(f"detect-zeroes={'unmap' if discards else 'on'}")
    if is_true(given.get("ro")):
        options.append("readonly=on")
    if is_true(given.get("snapshot")):
        options.append("snapshot=on")
    return options + [f"throttling.{name}={value}" for name, value in limits(drive).items()]


def _default_aio(drive: Drive, node: NodeFacts, access: VolumeAccess, cache: str | None) -> str:
    is_safe = drive.volume is None or node.supports_io_uring(drive.volume)
    return node.aio if is_safe else fallback_aio(access, cache)
