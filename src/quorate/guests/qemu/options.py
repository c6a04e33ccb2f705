"""The options of a VM's configuration: values, and who may change them (guests 1.5, 7.3). Pure.

Values are kept as text in the file; `to_text` writes down what a declaration has converted.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final
from urllib.parse import quote

from quorate.guests.qemu import tpm
from quorate.guests.qemu.cloud_init import KEYS as CLOUD_INIT, PARTS, TYPES
from quorate.guests.qemu.drives import DRIVES, MODELS, NICS, UNUSED, Drive, Nic
from quorate.guests.qemu.firmware import KEY as EFI_DISK
from quorate.schema import Boolean, Integer, Number, Parameter, PropertyString, String
from quorate.schema.formats import split_list

FAST: Final = frozenset(
    {
        *("description", "hookscript", "lock", "migrate_downtime", "migrate_speed", "name", "onboot"),
        *("protection", "shares", "startup", "tags", "template", "vmstatestorage"),
    }
)
"""Options without effect on a running QEMU: they apply at once."""

_DNS: Final = (
    r"(?=.{1,255}$)[a-zA-Z0-9]([a-zA-Z0-9-]*[a-zA-Z0-9])?(\.[a-zA-Z0-9]([a-zA-Z0-9-]*[a-zA-Z0-9])?)*"
)
_SIZE: Final = r"\d+(\.\d+)?[KMGT]?"
_MAC: Final = r"[0-9A-Fa-f][02468ACEace](:[0-9A-Fa-f]{2}){5}"
_UUID: Final = r"[0-9A-Fa-f]{8}(-[0-9A-Fa-f]{4}){3}-[0-9A-Fa-f]{12}"


def _switch(description: str, default: bool | None = None) -> Boolean:
    return Boolean(description=description, default=default, optional=True)


def _count(
    description: str, minimum: int = 1, default: int | None = None, maximum: int | None = None
) -> Integer:
    return Integer(description=description, minimum=minimum, maximum=maximum, default=default, optional=True)


def _word(description: str, *words: str, default: str | None = None) -> String:
    return String(description=description, enum=words, default=default, optional=True)


def _text(description: str, pattern: str | None = None, longest: int | None = None) -> String:
    return String(description=description, pattern=pattern, max_length=longest, optional=True)


def _formed(description: str, form: str) -> String:
    return String(description=description, format=form, optional=True)


_RATE: Final = Number(description="Limit.", minimum=0, optional=True)
_DRIVE_KEYS: Final[Mapping[str, Parameter]] = {
    "file": String(
        description="Volume ID, absolute path, 'none' (empty CD drive), or STORAGE:GIB for a new volume.",
        pattern=r"[^\s,]+",
    ),
    "media": _word("Kind of the drive.", "cdrom", "disk", default="disk"),
    "size": _text("Size of the volume; set by the program.", _SIZE),
    "format": _word("Format of a new disk or a path; for a volume, only its own.", "raw", "qcow2", "vmdk"),
    "cache": _word("Cache mode.", "none", "writethrough", "writeback", "unsafe", "directsync"),
    "aio": _word("How QEMU reads and writes.", "native", "threads", "io_uring"),
    "discard": _word("Whether the guest can free space.", "ignore", "on"),
    "detect_zeroes": _switch("Store zeros that the guest writes as holes."),
    "iothread": _switch("Without effect."),
    "ssd": _switch("Show the disk as an SSD."),
    "ro": _switch("Read-only."),
    "serial": _text("Serial number that the guest sees.", r"[^\s,]{1,60}"),
    "backup": _switch("Include the disk in backups."),
    "replicate": _switch("Include the disk in replication jobs."),
    "shared": _switch("The path exists on all nodes."),
    "snapshot": _switch("Discard what is written when the VM ends."),
    "rerror": _word("After a read error.", "ignore", "report", "stop"),
    "werror": _word("After a write error.", "enospc", "ignore", "report", "stop"),
    **dict.fromkeys(
        (
            f"{kind}{way}{most}"
            for kind in ("mbps", "iops")
            for way in ("", "_rd", "_wr")
            for most in ("", "_max")
        ),
        _RATE,
    ),
}
_NIC_KEYS: Final[Mapping[str, Parameter]] = {
    "model": _word("Network card.", *MODELS),
    "macaddr": _text("MAC address; generated if it is missing.", _MAC),
    **dict.fromkeys(MODELS, _text("MAC address of a card of this model.", _MAC)),
    "bridge": _text("Bridge on the node. Without one the guest reaches the network by NAT.", r"[\w.-]{1,15}"),
    "tag": _count("VLAN.", maximum=4094),
    "trunks": _text("Further VLANs, separated by semicolons.", r"\d+(-\d+)?(;\d+(-\d+)?)*"),
    "firewall": _switch("Without effect: there is no firewall."),
    "link_down": _switch("Show the cable as pulled."),
    "mtu": _count("MTU; 1: as the bridge.", maximum=65520),
    "queues": _count("Number of queues.", minimum=0, maximum=64),
    "rate": Number(description="Without effect.", minimum=0, optional=True),
}
_DRIVE: Final = PropertyString(
    description="A disk or CD drive.",
    keys=_DRIVE_KEYS,
    default_key="file",
    typetext="[file=]<volume> [,key=value ...]",
    optional=True,
)
_NIC: Final = PropertyString(
    description="Network interface (NIC).",
    keys=_NIC_KEYS,
    default_key="model",
    typetext="[model=]<card>[=<MAC>] [,bridge=<bridge>] [,key=value ...]",
    optional=True,
)

MACHINE: Final = _text(
    "Machine type: pc, q35, or a version of them.", r"(type=)?[\w.+-]+(,[\w-]+=[\w.]+)*", 128
)

_EFI_DISK: Final = PropertyString(
    description="Disk for the settings of UEFI; it gets the size that it needs.",
    keys={
        **{key: _DRIVE_KEYS[key] for key in ("file", "format", "size")},
        "efitype": _word("Size that the firmware was made for.", "2m", "4m", default="2m"),
        "pre-enrolled-keys": _switch("Secure Boot with the usual keys, if 'machine' is q35."),
        "ms-cert": _text("Without effect.", r"[\w]+"),
    },
    default_key="file",
    typetext="[file=]<volume> [,efitype=<2m|4m>] [,format=<raw|qcow2>]",
    optional=True,
)
_TPM_STATE: Final = PropertyString(
    description="Disk for a TPM, which needs Debian's packages swtpm and swtpm-tools.",
    keys={
        **{key: _DRIVE_KEYS[key] for key in ("file", "size")},
        "version": _word("Version of the TPM; Windows 11 needs v2.0.", *tpm.VERSIONS, default="v1.2"),
    },
    default_key="file",
    typetext="[file=]<volume> [,version=<v1.2|v2.0>]",
    optional=True,
)
FIRMWARES: Final = ("seabios", "ovmf")

_ADDRESS: Final = PropertyString(
    description="IP configuration that cloud-init applies to the NIC with this index.",
    keys={
        "ip": _formed("IPv4 address with prefix length, or dhcp.", "pve-ipv4-config"),
        "gw": _formed("Gateway for IPv4.", "ipv4"),
        "ip6": _formed("IPv6 address with prefix length, dhcp or auto.", "pve-ipv6-config"),
        "gw6": _formed("Gateway for IPv6.", "ipv6"),
    },
    typetext="[ip=<address/prefix|dhcp>] [,gw=<gateway>] [,ip6=<address/prefix|dhcp|auto>] [,gw6=<gateway>]",
    optional=True,
)
_CLOUD_INIT: Final[Mapping[str, Parameter]] = {
    "cicustom": PropertyString(
        description="Snippets that take the place of the generated cloud-init data.",
        keys={
            part: _text(f"Snippet for '{part}': STORAGE:snippets/FILE.", r"[^\s,:]+:snippets/[^\s,/]+")
            for part in PARTS
        },
        typetext="[user=<volume>] [,network=<volume>] [,meta=<volume>] [,vendor=<volume>]",
        optional=True,
    ),
    "cipassword": _text(
        "Password that cloud-init sets; its hash is stored. SSH keys are safer.", longest=512
    ),
    "citype": _word("Form of the cloud-init data. Default: nocloud; configdrive2 for Windows.", *TYPES),
    "ciupgrade": _switch("Let cloud-init upgrade all packages at the first start.", True),
    "ciuser": _text("User for whom password and keys are. Default: the image's own.", r"[^\s:,]{1,64}"),
    **{key: _ADDRESS for key in CLOUD_INIT if key.startswith("ipconfig")},
    "nameserver": _text(
        "Name servers for cloud-init, separated by blanks. Default: the node's.", r"[\w.: ]+"
    ),
    "searchdomain": _text("Search domains for cloud-init. Default: the node's.", r"[\w. -]+"),
    "sshkeys": _text("Public SSH keys for cloud-init, one a line, URL-encoded.", longest=1 << 16),
}

OPTIONS: Final[Mapping[str, Parameter]] = {
    "acpi": _switch("Show ACPI to the guest.", True),
    "agent": PropertyString(
        description="Channel for the guest agent.",
        keys={
            "enabled": Boolean(description="Whether there is one."),
            "type": _word("Without effect: it is always virtio.", "virtio", "isa"),
            "fstrim_cloned_disks": _switch("Free unused space after disks were moved."),
            "freeze-fs": _switch("Freeze file systems for backups."),
            "freeze-fs-on-backup": _switch("Freeze file systems for backups."),
        },
        default_key="enabled",
        optional=True,
    ),
    "args": _text("Further arguments for QEMU, for experts."),
    "autostart": _switch("Without effect."),
    "balloon": _count("Minimum memory in MiB; 0: no balloon device.", minimum=0),
    "shares": _count(
        "Share of scarce memory for ballooning; 0 keeps the VM at its minimum.",
        minimum=0,
        default=1000,
        maximum=50000,
    ),
    "bios": _word("Firmware; ovmf is UEFI, and needs Debian's package ovmf.", *FIRMWARES, default="seabios"),
    "boot": _text(
        "Devices to boot from, for example order=scsi0;net0.",
        r"[acdn]{1,4}|(legacy=[acdn]{1,4}|order=[\w;]*)",
    ),
    "bootdisk": _text("Disk to boot from. Use 'boot' instead.", r"(ide|sata|scsi|virtio)\d+"),
    "cores": _count("Cores per socket.", default=1, maximum=1024),
    "cpu": _text(
        "CPU model and flags, e.g. x86-64-v2-AES,flags=+aes;-pcid.", r"[^\s,]+(,[\w-]+=[^\s,]+)*", 1024
    ),
    "cpulimit": Number(
        description="CPU time limit in CPUs, e.g. 1.5; 0: no limit.",
        minimum=0,
        maximum=128,
        default=0,
        optional=True,
    ),
    "cpuunits": _count("Relative CPU weight.", default=100, maximum=262144),
    "description": _text("Notes.", longest=8192),
    EFI_DISK: _EFI_DISK,
    tpm.KEY: _TPM_STATE,
    "freeze": _switch("Start with the vCPUs paused."),
    "hookscript": _text("Without effect: no scripts are run."),
    "hotplug": _text("Without effect: devices change at the next start."),
    "kvm": _switch("Use KVM. Without it the CPU is emulated, which is slow.", True),
    "localtime": _switch("The guest's clock shows local time. Default: with Windows."),
    "lock": _text("Lock of an operation under way.", r"[a-z-]+"),
    "machine": MACHINE,
    "memory": _text("Memory in MiB.", r"(current=)?\d+"),
    "meta": _text("When and by which version the VM was created."),
    "migrate_downtime": Number(
        description="Longest pause in a migration, in seconds.", minimum=0, optional=True
    ),
    "migrate_speed": _count("Limit for migrations in MB/s; 0: none.", minimum=0),
    "name": _text("Name of the VM.", _DNS),
    "numa": _switch("Without effect."),
    "onboot": _switch("Start the VM when the node boots.", False),
    "ostype": _word(
        "Operating system.",
        *("other", "wxp", "w2k", "w2k3", "w2k8", "wvista", "win7", "win8", "win10", "win11", "l24", "l26"),
        "solaris",
        default="other",
    ),
    "protection": _switch("Refuse to destroy the VM and its disks.", False),
    "scsihw": _word(
        "SCSI controller.",
        *("lsi", "lsi53c810", "virtio-scsi-pci", "virtio-scsi-single", "megasas", "pvscsi"),
        default="lsi",
    ),
    "smbios1": _text("SMBIOS fields, for example uuid=...", longest=512),
    "sockets": _count("CPU sockets.", default=1, maximum=64),
    "startup": _text("Order and delays at the node's start: order=1,up=30,down=60.", r"[\w=,]+"),
    "tablet": _switch("Pointer device with absolute positions.", True),
    "tags": String(description="Tags.", format="string-list", optional=True),
    "vcpus": _count("Number of vCPUs at start.", maximum=1024),
    "vga": _text("Display: std, cirrus, vmware, virtio, serial0 to serial3, none.", r"[\w=,.-]+", 128),
    "vmstatestorage": String(
        description="Storage for the memory of snapshots, and of a VM that is suspended to disk.",
        format="pve-storage-id",
        optional=True,
    ),
    "vmgenid": _text("VM generation ID; 1 generates one, 0 disables it.", rf"{_UUID}|[01]"),
    **{
        f"serial{number}": _text("Serial port: socket, or a device.", r"socket|/dev/.+")
        for number in range(4)
    },
    **dict.fromkeys(DRIVES, _DRIVE),
    **dict.fromkeys(NICS, _NIC),
    **_CLOUD_INIT,
    **dict.fromkeys(UNUSED, _text("A volume of the VM that no drive uses.", r"(file=)?\S+")),
}
"""As the API and `qm` take them."""

PRIVILEGES: Final[Mapping[str, str]] = {
    **dict.fromkeys(("cores", "cpu", "cpulimit", "cpuunits", "numa", "sockets", "vcpus"), "VM.Config.CPU"),
    **dict.fromkeys(("memory", "balloon", "shares"), "VM.Config.Memory"),
    **dict.fromkeys(
        ("acpi", "hotplug", "kvm", "machine", "scsihw", "smbios1", "tablet", "vga", "vmgenid"),
        "VM.Config.HWType",
    ),
    **dict.fromkeys(
        (
            *("agent", "autostart", "bios", "description", "localtime", "migrate_downtime", "migrate_speed"),
            *("name", "onboot", "ostype", "protection", "startup", "tags"),
        ),
        "VM.Config.Options",
    ),
    **dict.fromkeys(
        (*DRIVES, *UNUSED, EFI_DISK, tpm.KEY, "boot", "bootdisk", "vmstatestorage"), "VM.Config.Disk"
    ),
    **dict.fromkeys(NICS, "VM.Config.Network"),
    **dict.fromkeys(CLOUD_INIT, "VM.Config.Cloudinit"),
    "freeze": "VM.PowerMgmt",
}
"""By option; those that are not here are for root alone."""


def privilege_for(key: str, value: str | None) -> str | None:
    """What the caller needs to set an option, or (``value`` None) to delete it. None: root alone."""
    if key in DRIVES and value is not None and Drive.parse(value).is_cdrom:
        return "VM.Config.CDROM"
    if re.fullmatch(r"serial[0-3]", key):
        return "VM.Config.HWType" if value in (None, "socket") else None
    return PRIVILEGES.get(key)


def to_text(key: str, value: object) -> str:
    """A converted value as it stands in the file."""
    declared = OPTIONS[key]
    if isinstance(declared, PropertyString) and isinstance(value, Mapping):
        text = declared.to_text(value)
        return Nic.parse(text).to_text() if key in NICS else text
    if isinstance(value, bool):
        return "1" if value else "0"
    if isinstance(value, float) and value.is_integer():
        return str(int(value))
    if key == "sshkeys":
        return str(value) if re.fullmatch(r"[\w%.~!*'()-]*", str(value)) else quote(str(value), safe="")
    if key == "tags":
        words = value if isinstance(value, list) else split_list(str(value))
        return ";".join(sorted({str(word).lower() for word in words}))
    return str(value)
