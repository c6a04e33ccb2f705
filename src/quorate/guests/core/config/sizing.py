"""Reads a guest's resource sizes from its config (guests 1.2, 1.5, 1.10). Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.config.guest import DRIVES, GuestFile, default_name, is_true
from quorate.guests.core.config.sizes import parse_size
from quorate.schema.formats import split_list
from quorate.schema.properties import properties, property_parts

MIB: Final = 1 << 20
GIB: Final = 1 << 30
DEFAULT_MEMORY: Final = 512 * MIB
DEFAULT_ROOTFS: Final = 4 * GIB
"""The default for a container whose root file system has no known size (guests 7.4)."""
LARGEST_NUMBER: Final = 1 << 26
"""MiB of memory, 64 TiB: more is a typo."""

_NUMBERS: Final = ("memory", "sockets", "cores")
_RAW: Final = re.compile(r"lxc\.[\w.-]+\s*[:=].*|(?:tags|nameserver|searchdomain):\s*\Z", re.DOTALL)
"""Raw LXC settings in a container's config, and empty lists."""
_RAW_CPUSET: Final = re.compile(r"^\s*lxc\.cgroup2?\.cpuset\.cpus\s*[:=]", re.MULTILINE)
_NIC: Final = re.compile(r"net\d{1,2}")


@dataclass(frozen=True, slots=True, kw_only=True)
class GuestConf:
    """A guest as it is configured. ``maxcpu`` None: as many CPUs as the node has."""

    name: str
    template: bool
    maxcpu: float | None
    maxmem: int
    maxdisk: int | None
    maxswap: int = 0
    cpuset_size: int | None = None
    """A container's ``cores``, unless a raw line chooses its CPUs."""


def current_section(text: str) -> dict[str, str]:
    """Parse the current section, which precedes pending changes and snapshots. A key's last value wins."""
    return dict(GuestFile(text).current.values)


def default_value(text: str, key: str) -> str:
    """Return the value of a property string's default key, whose name may be omitted; empty if unset."""
    return properties(text, key).get(key, "")


def mistakes(whole: GuestFile, file: str) -> list[str]:
    """Report duplicate sections, and lines of the current section that are ignored.

    Because of these, the guest may have a different size than intended.
    """
    current = whole.current
    wrong = {
        key: f"'{value}' is no number above 0"
        for key, value in current.values.items()
        if key in _NUMBERS and _number(default_value(value, "current")) is None
    }
    repeated = [
        f"file '{file}' line {number} - section '{name}' stands there again below, where it counts"
        for number, name in whole.repeated()
    ]
    return current.warnings(file, wrong, others=_RAW) + repeated


def virtual_machine(vmid: int, text: str) -> GuestConf:
    """Parse a VM's config. Invalid values count as missing."""
    conf = current_section(text)
    sockets, cores = _number(conf.get("sockets")) or 1, _number(conf.get("cores")) or 1
    memory = _number(default_value(conf.get("memory", ""), "current"))
    return GuestConf(
        name=conf.get("name", default_name("qemu", vmid)),
        template=is_true(conf.get("template")),
        maxcpu=_number(conf.get("vcpus")) or sockets * cores,
        maxmem=memory * MIB if memory else DEFAULT_MEMORY,
        maxdisk=_drive_size(conf, _boot_disk(conf)),
    )


def container(vmid: int, text: str) -> GuestConf:
    """Parse a container's config."""
    conf = current_section(text)
    memory = _number(conf.get("memory"))
    limit = re.fullmatch(r"\d{1,5}(\.\d+)?", conf.get("cpulimit", ""))
    cores = _number(conf.get("cores"))
    processors = float(limit[0]) if limit and float(limit[0]) else cores
    return GuestConf(
        name=conf.get("hostname", default_name("lxc", vmid)).replace(" ", ""),
        template=is_true(conf.get("template")),
        maxcpu=min(processors, cores) if processors and cores else processors,
        maxmem=memory * MIB if memory else DEFAULT_MEMORY,
        maxdisk=_drive_size(conf, "rootfs") or DEFAULT_ROOTFS,
        maxswap=(_number(conf.get("swap")) or 0) * MIB,
        cpuset_size=None if _RAW_CPUSET.search(text.partition("\n[")[0]) else cores,
    )


def boot_devices(conf: Mapping[str, str]) -> list[str]:
    """List a VM's boot devices in order.

    They come from ``boot: order=`` or the legacy letters: c for the boot disk, d for the CD drive and n for
    the NIC. The default is ``cdn``.
    """
    text = conf.get("boot", "")
    boot = properties(text, "legacy")
    if "order" in boot:
        # People write commas, too.
        return split_list(";".join(value for key, value in property_parts(text) if key in (None, "order")))
    drives = [key for key in DRIVES if key in conf]
    disks = [key for key in drives if _is_disk(conf, key)]
    classes = {
        "c": [conf["bootdisk"]] if conf.get("bootdisk") in disks else disks[:1],
        "d": [key for key in drives if key not in disks][:1],
        "n": sorted((key for key in conf if _NIC.fullmatch(key)), key=lambda key: int(key[3:]))[:1],
    }
    return [key for letter in boot.get("legacy", "cdn") for key in classes.get(letter, ())]


def _boot_disk(conf: Mapping[str, str]) -> str | None:
    """Return the first disk that the VM boots from, else the first that it has."""
    return next((key for key in (*boot_devices(conf), *DRIVES) if _is_disk(conf, key)), None)


def _is_disk(conf: Mapping[str, str], key: str) -> bool:
    return key in conf and key in DRIVES and properties(conf[key], "file").get("media") != "cdrom"


def _drive_size(conf: Mapping[str, str], key: str | None) -> int | None:
    with suppress(ValueError):
        return parse_size(properties(conf.get(key or "", ""), "volume").get("size", ""))
    return None


def _number(text: str | None) -> int | None:
    """Parse a positive integer; return None for anything else."""
    if text is None or re.fullmatch(r"\d{1,9}", text) is None:
        return None
    return number if 0 < (number := int(text)) <= LARGEST_NUMBER else None
