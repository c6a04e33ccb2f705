"""Checks, imports and mounts ZFS pools."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from quorate.base.settings import Settings
from quorate.storage.names import StorageError
from quorate.storage.tools import ToolError, require_tool, run_tool

IMPORT_TIMEOUT: Final = 300.0
"""Seconds; after a crash, an import replays the log of every dataset."""

_USABLE: Final = ("ONLINE", "DEGRADED")
_VOLUME: Final = re.compile(r"/((subvol|basevol)-[0-9]+-|__transfer_)")
"""Containers' volumes, and those that are being received."""
_GUEST_DEVICE: Final = re.compile(r"(zd|rbd|nbd|loop)[0-9]")
_GUEST_MAPPING: Final = re.compile(r"[-_](vm|base)--[0-9]+--|(_tdata|-tpool)$")
"""Device-mapper names of guests' logical volumes, and of thin pools, whose first blocks are a guest's."""


class FileSystem(NamedTuple):
    """``awaits_mount``: ZFS mounts it automatically, but it is not mounted. ``is_locked``: lacks its key."""

    name: str
    mountpoint: str
    awaits_mount: bool
    is_locked: bool


def usable_pools(settings: Settings) -> list[str]:
    """List the imported pools on which the tools do not hang."""
    pools = (path.parent.name for path in settings.at("/proc/spl/kstat/zfs").glob("*/state"))
    return sorted(pool for pool in pools if pool_state(settings, pool) in _USABLE)


def file_systems(pool: str, what: str) -> list[FileSystem]:
    """List the file systems of a pool, parents first."""
    columns = "name,mountpoint,canmount,mounted,keystatus"
    text = run_tool(["zfs", "list", "-H", "-r", "-t", "filesystem", "-o", columns, pool], what).stdout
    rows = (line.split("\t") for line in text.splitlines() if line.count("\t") == columns.count(","))
    return [
        FileSystem(
            name, path, path.startswith("/") and (can_mount, mounted) == ("on", "no"), key == "unavailable"
        )
        for name, path, can_mount, mounted, key in rows
    ]


def mount_pool(parent: str, what: str) -> None:
    """Mount what an import left unmounted in the pool of dataset ``parent``; raise for those that fail.

    Guests' volumes are mounted on use. Datasets outside the directories of the pool and of ``parent`` are
    skipped: a received backup of another host would cover this host's directories.
    """
    pool = parent.partition("/")[0]
    datasets = file_systems(pool, what)
    roots = {dataset.mountpoint for dataset in datasets if dataset.name in (pool, parent)} - {"/"}
    errors = {}
    for dataset in sorted(datasets, key=lambda dataset: dataset.mountpoint):
        is_wanted = dataset.awaits_mount and not dataset.is_locked and not _VOLUME.search(dataset.name)
        if is_wanted and any(map(Path(dataset.mountpoint).is_relative_to, roots)):
            try:
                run_tool(["zfs", "mount", dataset.name], what)
            except ToolError as err:
                errors[dataset.name] = err.stderr.strip()
    # A concurrent activation may have mounted them
    after = file_systems(pool, what) if errors else []
    if failures := [errors[each.name] for each in after if each.awaits_mount and each.name in errors]:
        raise StorageError(f"{what}: {'; '.join(failures)}")


def pool_state(settings: Settings, pool: str) -> str | None:
    """Return the pool's health, or None if it is not imported. Unlike the tools, this never blocks."""
    try:
        return settings.at(f"/proc/spl/kstat/zfs/{pool}/state").read_text().strip()
    except FileNotFoundError:
        return None


def pool_guid(settings: Settings, pool: str, what: str) -> str:
    """Return the GUID of an imported pool."""
    try:
        return settings.at(f"/proc/spl/kstat/zfs/{pool}/guid").read_text().strip()
    except FileNotFoundError:  # before ZFS 2.2
        return pool_property(pool, "guid", what)


def pool_property(pool: str, name: str, what: str) -> str:
    return run_tool(["zpool", "get", "-Hp", "-o", "value", name, pool], what).stdout.strip()


def is_set_read_only(dataset: str, what: str) -> bool:
    """Return whether the children of a dataset inherit ``readonly``, which a mount option is not."""
    text = run_tool(["zfs", "get", "-H", "-o", "value,source", "readonly", dataset], what).stdout
    value, _, source = text.strip().partition("\t")
    return value == "on" and source != "temporary"


def check_responsive(settings: Settings, pool: str, what: str) -> None:
    """Refuse a pool on which every tool would hang. ``what``: the message prefix."""
    state = pool_state(settings, pool)
    if state is not None and state not in _USABLE:
        raise StorageError(
            f"{what}: ZFS pool '{pool}' is {state}: see 'zpool status {pool}', reconnect its disks,"
            f" then run 'zpool clear {pool}'"
        )


def import_pool(settings: Settings, pool: str, what: str) -> None:
    """Import a pool from the host's own disks. A pool that another host may be using is refused."""
    require_tool("zpool", what)
    if not settings.at("/sys/module/zfs").exists():
        try:
            run_tool(["modprobe", "zfs"], f"{what}: unable to load the ZFS module")
        except ToolError as err:
            raise StorageError(
                f"{err}\ninstall the kernel's headers, and the package 'zfs-dkms' from Debian's contrib"
            ) from err
    search = [word for device in host_devices(settings) for word in ("-d", str(device))]
    if not search:  # zpool would search everything
        raise StorageError(f"{what}: ZFS pool '{pool}' is not imported, and this node has no disks")
    try:
        run_tool(["zpool", "import", *search, "-o", "cachefile=none", pool], what, timeout=IMPORT_TIMEOUT)
    except ToolError as err:
        if pool_state(settings, pool) is None:  # otherwise a concurrent import won, or only a mount failed
            raise StorageError(f"{what}: {err.stderr.strip()}") from err


def host_devices(settings: Settings) -> Iterator[Path]:
    """Yield the block devices that are no guest's volumes, by stable names where they have one.

    A guest can create a pool of any name on its disk, and importing it would mount its datasets on the host.
    """
    links = sorted(settings.at("/dev/disk/by-id").glob("*"), reverse=True)
    stable = {link.resolve().name: link for link in links}
    for device in sorted(settings.at("/sys/class/block").glob("*")):
        try:
            if _GUEST_DEVICE.match(device.name) or int((device / "size").read_text()) == 0:
                continue
            if (device / "dm").is_dir() and _GUEST_MAPPING.search((device / "dm/name").read_text().strip()):
                continue
        except FileNotFoundError:  # removed meanwhile
            continue
        yield stable.get(device.name, settings.at(f"/dev/{device.name}"))
