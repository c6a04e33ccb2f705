"""Disks and network cards on QEMU's command line: buses, addresses, order of booting (guests 1.8). Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Final

from quorate.guests.config import boot_devices
from quorate.guests.qemu.drives import (
    DISKS,
    EMPTY,
    HOST_DRIVE,
    MODELS,
    Drive,
    Nic,
    drive_of,
    drives,
    format_problem,
    nics,
)
from quorate.guests.qemu.volume_access import (
    AccessOf,
    VolumeAccess,
    default_cache,
    escaped,
    plain_file,
    protocol_options,
)
from quorate.guests.startup import is_true

FIRST_BOOT_INDEX: Final = 100
"""Below it nothing stands, so that ``args`` can put something first."""
DEFAULT_CONTROLLER: Final = "lsi"
CONTROLLERS: Final = {
    "lsi": "lsi",
    "lsi53c810": "lsi53c810",
    "megasas": "megasas",
    "pvscsi": "pvscsi",
    "virtio-scsi-pci": "virtio-scsi-pci",
    "virtio-scsi-single": "virtio-scsi-pci",
}
_PER_CONTROLLER: Final = 7
"""Disks on one of the old controllers."""
_COPIED: Final = ("cache", "rerror", "werror")
_LIMITS: Final = {
    "mbps": "bps-total", "mbps_rd": "bps-read", "mbps_wr": "bps-write",
    "iops": "iops-total", "iops_rd": "iops-read", "iops_wr": "iops-write",
}  # fmt: skip


def tap_name(vmid: int, number: int) -> str:
    """The device on the node that belongs to a VM's network card."""
    return f"tap{vmid}i{number}"


def boot_order(conf: Mapping[str, str]) -> dict[str, int]:
    """Boot indices by device."""
    return {key: FIRST_BOOT_INDEX + place for place, key in enumerate(boot_devices(conf))}


def drive_options(
    conf: Mapping[str, str],
    path_of: Callable[[str], str],
    order: Mapping[str, int],
    *,
    aio: str,
    access_of: AccessOf = plain_file,
) -> Iterator[str]:
    """Controllers, each before its first disk, and drives."""
    _check_formats(conf)
    kind = conf.get("scsihw", DEFAULT_CONTROLLER)
    if kind not in CONTROLLERS:
        raise ValueError(f"'scsihw': unknown controller '{kind}'")
    made: set[str] = set()
    for key, drive in drives(conf):
        bus, number = key.rstrip("0123456789"), int(key.lstrip("abcdefghijklmnopqrstuvwxyz"))
        name, controller, device = _place(bus, number, kind, drive)
        if controller and name not in made:
            made.add(name)
            yield from ("-device", controller)
        access = access_of(drive.volume) if drive.volume else VolumeAccess()
        yield from ("-drive", _drive(key, drive, path_of, aio, access))
        words = [device, f"drive=drive-{key}", f"id={key}"]
        if key in order:
            words.append(f"bootindex={order[key]}")
        if is_true(drive.options.get("ssd")) and bus != "virtio":
            words.append("rotation_rate=1")
        if "serial" in drive.options:
            words.append(f"serial={escaped(drive.options['serial'])}")
        yield from ("-device", ",".join(words))


def _check_formats(conf: Mapping[str, str]) -> None:
    """Raise ValueError for a disk, EFI disk or TPM state with a wrong format; older versions stored those."""
    for key in DISKS:
        if key in conf and (problem := format_problem(key, drive_of(key, conf[key]))):
            raise ValueError(
                f"'{key}': {problem}. Have an administrator check with 'qemu-img info' that the image refers"
                f" to no other file, then set '{key}' again without 'format', or delete it"
            )


def _place(bus: str, number: int, kind: str, drive: Drive) -> tuple[str, str, str]:
    """Name of the controller, its device if it must be made, and the disk's device with its place."""
    media = "cd" if drive.is_cdrom else "hd"
    if bus == "ide":
        return "ide", "", f"ide-{media},bus=ide.{number // 2},unit={number % 2}"
    if bus == "sata":
        return "ahci0", "ahci,id=ahci0,multifunction=on,bus=pci.0,addr=0x7", f"ide-{media},bus=ahci0.{number}"
    if bus == "virtio":
        place = f"bus=pci.0,addr={hex(0xA + number)}" if number < 6 else f"bus=pci.2,addr={hex(number - 5)}"
        return "virtio", "", f"virtio-blk-pci,{place}"
    if kind == "virtio-scsi-single":
        name = f"virtioscsi{number}"
        controller = f"virtio-scsi-pci,id={name},bus=pci.3,addr={hex(number + 1)}"
        return name, controller, f"scsi-{media},bus={name}.0,channel=0,scsi-id=0,lun={number}"
    if kind == "virtio-scsi-pci":
        controller = "virtio-scsi-pci,id=scsihw0,bus=pci.0,addr=0x5"
        return "scsihw0", controller, f"scsi-{media},bus=scsihw0.0,channel=0,scsi-id=0,lun={number}"
    name, unit = f"scsihw{number // _PER_CONTROLLER}", number % _PER_CONTROLLER
    if number >= 2 * _PER_CONTROLLER:
        raise ValueError(f"'scsi{number}': controller '{kind}' takes {2 * _PER_CONTROLLER} disks")
    controller = f"{CONTROLLERS[kind]},id={name},bus=pci.0,addr={hex(0x5 + number // _PER_CONTROLLER)}"
    return name, controller, f"scsi-{media},bus={name}.0,scsi-id={unit}"


def _drive(key: str, drive: Drive, path_of: Callable[[str], str], aio: str, access: VolumeAccess) -> str:
    head = f"if=none,id=drive-{key}"
    if drive.is_cdrom and drive.file == EMPTY:
        return f"{head},media=cdrom"
    path = {HOST_DRIVE: "/dev/cdrom"}.get(drive.file) or (path_of(drive.file) if drive.volume else drive.file)
    if drive.volume is None and not path.startswith("/"):
        raise ValueError(f"'{key}': '{drive.file}' is neither a volume nor an absolute path")
    words = [f"file={escaped(path)}", head, f"format={drive.format}", *protocol_options(access)]
    if drive.is_cdrom:
        return ",".join([*words, "media=cdrom", "readonly=on", f"aio={drive.options.get('aio', aio)}"])
    words += [f"{name}={drive.options[name]}" for name in _COPIED if name in drive.options]
    if "cache" not in drive.options:
        words.append(f"cache={default_cache(access, drive.options.get('aio'))}")
    words.append(f"aio={drive.options.get('aio', aio)}")
    if drive.options.get("discard") == "on":
        words.append("discard=on")
    if is_true(drive.options.get("detect_zeroes", "1")):
        words.append(f"detect-zeroes={'unmap' if drive.options.get('discard') == 'on' else 'on'}")
    if is_true(drive.options.get("ro")):
        words.append("readonly=on")
    if is_true(drive.options.get("snapshot")):
        words.append("snapshot=on")
    for name, option in _LIMITS.items():
        for key, end in ((name, ""), (f"{name}_max", "-max")):
            if key in drive.options:
                value = float(drive.options[key]) * (1 << 20 if name.startswith("mbps") else 1)
                words.append(f"throttling.{option}{end}={int(value)}")
    return ",".join(words)


def nic_options(
    vmid: int, conf: Mapping[str, str], order: Mapping[str, int], *, vhost: bool
) -> Iterator[str]:
    """Network cards. Their taps are attached to the bridges once they are there."""
    for number, nic in nics(conf):
        if nic.mac is None:
            raise ValueError(f"'net{number}': no MAC address")
        yield from ("-netdev", _netdev(vmid, number, nic, conf, vhost=vhost))
        bus = f"bus=pci.0,addr={hex(0x12 + number)}" if number < 6 else f"bus=pci.1,addr={hex(number - 5)}"
        words = [MODELS[nic.model], f"mac={nic.mac}", f"netdev=net{number}", bus, f"id=net{number}"]
        if nic.model == "virtio":
            words += ["rx_queue_size=1024", "tx_queue_size=256"]
            if (queues := int(nic.options.get("queues", "0"))) > 1:
                words += [f"vectors={2 * queues + 2}", "mq=on"]
            if nic.options.get("mtu", "1") != "1":
                words.append(f"host_mtu={nic.options['mtu']}")
        if f"net{number}" in order:
            words.append(f"bootindex={order[f'net{number}']}")
        yield from ("-device", ",".join(words))


def _netdev(vmid: int, number: int, nic: Nic, conf: Mapping[str, str], *, vhost: bool) -> str:
    if nic.bridge is None:
        return f"type=user,id=net{number},hostname={conf.get('name', f'vm{vmid}')}"
    words = f"type=tap,id=net{number},ifname={tap_name(vmid, number)},script=no,downscript=no"
    if vhost and nic.model == "virtio":
        words += ",vhost=on"
    queues = int(nic.options.get("queues", "0"))
    return f"{words},queues={queues}" if queues > 1 else words
