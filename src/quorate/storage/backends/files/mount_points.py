"""Detects file systems that belong above a storage's directory but are not mounted.

Files written there would fill the root disk, and be hidden by the next mount.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.base.mounttable import unescaped
from quorate.base.settings import Settings
from quorate.config.lines import decode
from quorate.config.storage import FILE, parse_storages
from quorate.node.host import Host
from quorate.storage.backends.zfs import pool as zfs_pool
from quorate.storage.usage import Dataset, Directory, local_storages, read_mounts

_USUALLY_EMPTY: Final = (
    "/home",
    "/media",
    "/mnt",
    "/mnt/pve",
    "/opt",
    "/srv",
    "/tmp",
    "/var/lib/vz",
    "/var/tmp",
)
"""Empty on a new host, so that being empty does not suggest a mount point."""


def missing_mount(host: Host, directory: Path) -> str | None:
    """Describe a declared mount point at or above ``directory`` that is not mounted; None if there is none.

    Raises OSError, StorageError.
    """
    settings, real = host.settings, Path(os.path.realpath(directory))
    mounted = {settings.at(path) for path in ("/", *read_mounts(settings))}
    holder = next((path for path in (real, *real.parents) if path in mounted), settings.root)
    for path, source in (*_of_system(settings), *_of_storages(host), *_of_datasets(settings)):
        point = settings.at(path)
        # Only paths above the directory are resolved: any other may be on a dead share
        is_above = directory.is_relative_to(point) or real.is_relative_to(point)
        if is_above and point not in mounted and not holder.is_relative_to(os.path.realpath(point)):
            return f"'{path}' is a mount point ({source}) but is not mounted"
    return None


def is_declared(settings: Settings, path: str) -> bool:
    """Return whether /etc/fstab or a unit has this mount point."""
    return any(Path(point) == Path(path) for point, _ in _of_system(settings))


def nearest_existing(directory: Path) -> Path:
    """Return the directory, or else its closest ancestor that exists."""
    return next(path for path in (directory, *directory.parents) if path.exists())


def is_on_root_disk(settings: Settings, directory: Path) -> bool:
    """Return whether nothing but the root file system is mounted at or above a directory."""
    real = Path(os.path.realpath(directory))
    return not any(real.is_relative_to(settings.at(path)) for path in read_mounts(settings) - {"/"})


def resembles_mount_point(settings: Settings, directory: Path) -> bool:
    """Return whether an existing directory is empty and on the root disk, as before a manual mount."""
    if directory in map(settings.at, _USUALLY_EMPTY):
        return False
    return is_on_root_disk(settings, directory) and not any(directory.iterdir())


def _of_system(settings: Settings) -> Iterator[tuple[str, str]]:
    for path in re.findall(r"(?m)^[ \t]*[^#\s]\S*[ \t]+(/\S*)", _read(settings.at("/etc/fstab"))):
        yield unescaped(path), "in /etc/fstab"
    for unit in sorted(settings.at("/etc/systemd/system").glob("*.mount")):
        for path in re.findall(r"(?m)^Where *= *(/.*?) *$", _read(unit)):
            yield path, f"of unit '{unit.name}'"


def _of_storages(host: Host) -> Iterator[tuple[str, str]]:
    storages = parse_storages(_read(host.settings.mountpoint / FILE))
    for storage in local_storages(storages, host.node):
        place = storage.place
        if isinstance(place, Directory) and place.mountpoint:
            yield place.mountpoint, f"of storage '{storage.name}'"
        elif isinstance(place, Dataset):
            pool = place.name.partition("/")[0]
            if zfs_pool.pool_state(host.settings, pool) is None:
                for path in (f"/{pool}", str(storages[storage.name].options.get("mountpoint", ""))):
                    if path.startswith("/"):
                        yield path, f"of ZFS pool '{pool}'"


def _of_datasets(settings: Settings) -> Iterator[tuple[str, str]]:
    for pool in zfs_pool.usable_pools(settings):
        for dataset in zfs_pool.file_systems(pool, f"unable to list the mount points of ZFS pool '{pool}'"):
            if dataset.awaits_mount:
                yield dataset.mountpoint, f"of ZFS dataset '{dataset.name}'"


def _read(path: Path) -> str:
    with suppress(FileNotFoundError):
        return decode(path.read_bytes())
    return ""
