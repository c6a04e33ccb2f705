"""The list of a node's disks, as the API returns it. It reads no disk, apart from SMART."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from quorate.node.host import Host
from quorate.storage.disks.claims import Claims, read_claims
from quorate.storage.disks.devices import Device, device_number, read_devices
from quorate.storage.disks.smart import UNKNOWN, Smart, read_all

SMART_TIMEOUT: Final = 8.0
"""Seconds for all disks together; a disk that takes longer is listed with an unknown health."""

_SIGNATURES: Final = {"LVM2_member": "LVM", "zfs_member": "ZFS", "ceph_bluestore": "Ceph OSD"}
_PARTITION_TYPES: Final = {
    "21686148-6449-6e6f-744e-656564454649": "BIOS boot",
    "c12a7328-f81f-11d2-ba4b-00a0c93ec93b": "EFI",
    "6a945a3b-1dd2-11b2-99a6-080020736631": "ZFS reserved",
}
_WORLD_WIDE_NAMES: Final = ("wwn-", "nvme-eui.", "nvme-nvme.")
_CONTENT_LINKS: Final = ("lvm-pv-uuid-",)


def list_disks(
    host: Host, *, partitions: bool = False, smart: bool = True, only: str | None = None
) -> list[dict[str, object]]:
    """``only``: ``unused``, or ``journal_disks``, which can take an OSD's DB or WAL. Raises StorageError."""
    devices = read_devices()
    claims, links = read_claims(host, devices), stable_paths()
    disks = sorted(
        (device for device in devices.values() if device.is_disk),
        key=lambda disk: (len(disk.path), disk.path),
    )
    reports = read_all(disks, SMART_TIMEOUT) if smart else {}
    entries = []
    for disk in disks:
        report = reports.get(disk.path)
        for device in (disk, *(disk.partitions if partitions else ())):
            entry = _entry(device, disk, claims, report if isinstance(report, Smart) else Smart())
            if device.number in links:
                entry["by_id_link"] = links[device.number]
            has_room = entry.get("used") == "LVM" or (entry.get("used") == "partitions" and entry["gpt"])
            if only is None or "used" not in entry or (only == "journal_disks" and has_room):
                entries.append(entry)
    return entries


def usage_of(device: Device, claims: Claims) -> str | None:
    """Return what a device is used for, in a word or two; None if it is unused."""
    if guests := claims.guests_on(device):
        return f"guest {guests[0].vmid}"
    if any(claim.role == "data" for claim in claims.osds_on(device)) and not device.partitions:
        return "Ceph OSD"
    if device.partition_type in _PARTITION_TYPES:
        return _PARTITION_TYPES[device.partition_type]
    for part in (device, *device.partitions):
        if part.signature in _SIGNATURES:
            return _SIGNATURES[part.signature]
    if device.signature:
        return device.signature
    if any(part.mountpoints for part in (device, *device.partitions)):
        return "mounted"
    if device.partitions:
        return "partitions"
    return "Device Mapper" if device.holders else None


def stable_paths() -> dict[str, str]:
    """Return a link in /dev/disk/by-id for each device number, preferably the one with model and serial."""
    links = [link for link in Path("/dev/disk/by-id").glob("*") if not link.name.startswith(_CONTENT_LINKS)]
    paths: dict[str, str] = {}
    for link in sorted(links, key=lambda link: (link.name.startswith(_WORLD_WIDE_NAMES), link.name)):
        if number := device_number(link):
            paths.setdefault(number, str(link))
    return paths


def _entry(device: Device, disk: Device, claims: Claims, report: Smart) -> dict[str, object]:
    osds = sorted({claim.osd for claim in claims.osds_on(device) if claim.role == "data"})
    entry: dict[str, object] = {
        "devpath": device.path,
        "size": device.size,
        "type": _type(device),
        "gpt": int(disk.table == "gpt"),
        "mounted": int(any(part.mountpoints for part in (device, *device.descendants()))),
        "osdid": osds[0] if osds else -1,
        "osdid-list": osds,
    }
    if used := usage_of(device, claims):
        entry["used"] = used
    if device is not disk:
        return entry | {"parent": disk.path}
    names = {"vendor": disk.vendor, "model": disk.model, "serial": disk.serial, "wwn": disk.wwn}
    entry |= {key: value or UNKNOWN.lower() for key, value in names.items()}
    return entry | {
        "health": report.health,
        "wearout": "N/A" if report.life_left is None else report.life_left,
    }


def _type(device: Device) -> str:
    if device.kind == "part":
        return "partition"
    if device.transport in ("nvme", "usb", "iscsi"):
        return device.transport
    return "hdd" if device.rotational else "ssd"
