"""Keeps a disk with writes that a failover left behind as a volume of its own: ``vm-ID-lost-TIME-disk-N``.

Unlike a snapshot, such a volume outlives the replica, its job and a move of the disk. Only `lost_expiry`
deletes one. Functions raise StorageError, CfsError.
"""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.cfs.sites.store import SERIAL
from quorate.config.guest import path_of
from quorate.guests.core.replicas.left_disks import read_left_disks
from quorate.guests.core.replicas.lost_expiry import schedule_expiry
from quorate.guests.core.volumes.ownership import record_new
from quorate.node.host import Host
from quorate.storage.driver import Driver
from quorate.storage.names import (
    LOST_COPY,
    StorageError,
    VolumeName,
    parse_any_name,
    parse_volume_id,
    stem_of,
)
from quorate.storage.storages import Storages

_DISK: Final = re.compile(r"(?:vm|base|subvol|basevol)-(\d+)-")


@dataclass(frozen=True, slots=True, kw_only=True)
class LostDisk:
    volid: str
    guest: int
    time: int
    """When it was set aside, or else when its guest was recovered."""
    size: int


def keep_lost_writes(host: Host, volid: str, now: int) -> str:
    """Durably copy a volume that is about to be overwritten; return the copy's ID."""
    storage, name = parse_volume_id(volid)
    driver = Storages(host).driver(storage)
    volume = driver.parse_name(name)
    assert volume.owner is not None
    try:
        copy = _lost_name(driver, volume, now)
        driver.duplicate(volume, copy)
    except StorageError as err:
        raise StorageError(
            f"'{volid}' has changes that were never replicated, and they cannot be kept: {err}. Replication"
            f" to node '{host.node}' waits until that is fixed, or until 'pvesm free {volid}' there discards"
            " them"
        ) from err
    schedule_expiry(host, volume.owner, driver.volid(copy))
    record_new(host, driver.volid(copy), is_shared=driver.storage.shared)
    return driver.volid(copy)


def set_aside(host: Host, volid: str, now: int) -> str:
    """Rename a volume that no job will use again; return its ID, which is the old one if that fails."""
    storage, name = parse_volume_id(volid)
    driver = Storages(host).driver(storage)
    volume = driver.parse_name(name)
    try:
        if driver.is_open(volume):
            return volid
        driver.rename(volume, new := _lost_name(driver, volume, now))
    except StorageError:
        return volid  # 'pvecm doctor' reports it as unused
    schedule_expiry(host, owner_of_lost(driver.volid(new)), driver.volid(new))
    record_new(host, driver.volid(new))
    return driver.volid(new)


def lost_id(host: Host, volid: str, now: int) -> str:
    """Return the ID under which a volume is set aside."""
    storage, name = parse_volume_id(volid)
    driver = Storages(host).driver(storage)
    return driver.volid(_lost_name(driver, driver.parse_name(name), now))


def _lost_name(driver: Driver, volume: VolumeName, now: int) -> VolumeName:
    assert volume.owner is not None
    prefix = "subvol" if volume.format == "subvol" else "vm"
    stem = f"{prefix}-{volume.owner}-lost-{now}-{_DISK.sub('', stem_of(volume), count=1)}"
    return driver.volume_name(volume.owner, stem, volume.format)


def list_lost(host: Host) -> tuple[list[LostDisk], list[str]]:
    """Return those of this node, oldest first, and the errors of the storages that could not be read.

    Only a site's takeover leaves one on a shared storage. It belongs to the node of its guest, if any.
    """
    storages, found, errors = Storages(host), [], []
    has_sites = host.cfs.exists(SERIAL)
    for name in storages.names():
        try:
            storage = storages.storage(name)
        except StorageError:
            continue  # disabled
        if (storage.shared and not has_sites) or {"images", "rootdir"}.isdisjoint(storage.contents):
            continue
        try:
            for entry in storages.volumes(name):
                volid, size = str(entry["volid"]), int(str(entry.get("size", 0)))
                if match := LOST_COPY.search(volid):
                    guest = host.cfs.guests().get(int(match[1])) if storage.shared else None
                    if guest is None or guest.node == host.node:
                        found.append(
                            LostDisk(volid=volid, guest=int(match[1]), time=int(match[2]), size=size)
                        )
                elif not storage.shared and (left := find_left(host, volid)):
                    found.append(LostDisk(volid=volid, guest=left[0], time=left[1], size=size))
        except StorageError as err:
            errors.append(f"storage '{name}': {err}")
    return sorted(found, key=lambda disk: (disk.time, disk.volid)), errors


def find_left(host: Host, volid: str) -> tuple[int, int] | None:
    """Return the guest and the time of its recovery, if a failover left this volume here and it is unused."""
    owners = _DISK.findall(volid)  # a linked clone's ID begins with its base
    if not owners or not (time := read_left_disks(host.cfs, int(owners[-1]), host.node).get(volid)):
        return None
    for kind in ("qemu", "lxc"):
        with suppress(FileNotFoundError):
            if volid.encode() in host.cfs.read(path_of(host.node, kind, int(owners[-1]))):
                return None
    return int(owners[-1]), time


def owner_of_lost(volid: str) -> int:
    """Return the guest whose writes a kept volume holds."""
    owner = parse_any_name(parse_volume_id(volid).name).owner
    if owner is None or LOST_COPY.search(volid) is None:
        raise StorageError(f"'{volid}' was not kept after a failover: 'pvesr lost' lists those volumes")
    return owner
