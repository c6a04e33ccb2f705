"""Finds storages that need a disk although nothing has it open: stopped guests' volumes are inactive."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from quorate.config.storage import Storage
from quorate.node.host import Host
from quorate.storage.disks.devices import Device, device_number
from quorate.storage.disks.directories import list_directories
from quorate.storage.disks.inventory import DiskInUseError, check_idle, read_signatures
from quorate.storage.disks.lvm import report
from quorate.storage.tools import MissingToolError


def check_wipe(host: Host, path: str, storages: Mapping[str, Storage]) -> Device:
    """Return a device that may be erased; raise DiskInUseError if anything uses or still needs it."""
    device = check_idle(host, path)
    # A shared disk may be in use on other nodes alone
    relevant = {name: each for name, each in storages.items() if each.shared or each.covers(host.node)}
    parts = (device, *device.partitions)
    reasons = [*_volume_groups(parts, relevant), *_pools(host, parts, relevant), *_directories(host, parts)]
    if reasons:
        raise DiskInUseError(path, reasons)
    return device


def _volume_groups(parts: tuple[Device, ...], storages: Mapping[str, Storage]) -> Iterator[str]:
    numbers = {part.number for part in parts if "LVM2_member" in read_signatures(part)}
    if not numbers:
        return
    try:
        rows = report("pvs", "pv_name,vg_name,vg_uuid", what="unable to list the physical volumes")
    except MissingToolError:
        if any(storage.shared and "vgname" in storage.options for storage in storages.values()):
            raise
        return
    present = [(row, number) for row in rows if row["vg_name"] and (number := device_number(row["pv_name"]))]
    others = [row for row, number in present if number not in numbers]
    for row in (row for row, number in present if number in numbers):
        group = row["vg_name"]
        if any(other["vg_uuid"] == row["vg_uuid"] for other in others):
            yield f"it is one of several disks of volume group '{group}' (see 'vgreduce')"
        elif not any(other["vg_name"] == group for other in others):  # else a leftover with the same name
            for name, storage in storages.items():
                if storage.options.get("vgname") == group:
                    yield f"it holds volume group '{group}' of storage '{name}'"


def _pools(host: Host, parts: tuple[Device, ...], storages: Mapping[str, Storage]) -> Iterator[str]:
    for pool in {part.label for part in parts if part.signature == "zfs_member"}:
        # An imported pool has all its members open, so this disk would be a former one
        if not host.settings.at(f"/proc/spl/kstat/zfs/{pool}/state").exists():
            for name, storage in storages.items():
                if storage.kind == "zfspool" and str(storage.options["pool"]).partition("/")[0] == pool:
                    yield f"it is a member of the exported ZFS pool '{pool}' of storage '{name}'"


def _directories(host: Host, parts: tuple[Device, ...]) -> Iterator[str]:
    for unit in list_directories(host):
        if device_number(unit.device) in {part.number for part in parts}:
            yield f"it holds the directory '{unit.path}', which is not mounted at present"
