"""Validates single values of the CPU, memory, display and device options with a start's parsers. Pure."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from quorate.guests.qemu.hardware.clock import start_date
from quorate.guests.qemu.hardware.cpu import check_cpu
from quorate.guests.qemu.hardware.display import check_display
from quorate.guests.qemu.hardware.memory import NUMA_KEYS, parse_numa_node
from quorate.guests.qemu.hardware.peripherals import rng_limits, shared_file
from quorate.guests.qemu.hardware.smbios import system_fields
from quorate.guests.qemu.hardware.values import index_list
from quorate.schema.properties import properties

_PLAIN: Final[Mapping[str, Callable[[str], object]]] = {"affinity": index_list, "startdate": start_date}
_KEYED: Final[Mapping[str, tuple[Callable[[Mapping[str, str]], object], str]]] = {
    "cpu": (check_cpu, "cputype"),
    "ivshmem": (shared_file, ""),
    "rng0": (rng_limits, "source"),
    "smbios1": (system_fields, ""),
    "vga": (check_display, "type"),
    **dict.fromkeys(NUMA_KEYS, (parse_numa_node, "")),
}
"""The parser of each property string, and its default key."""


def check_hardware_value(key: str, text: str) -> None:
    """Raise ValueError if no VM could start with this value. Other options are ignored."""
    if key in _PLAIN:
        _PLAIN[key](text)
    elif key in _KEYED:
        parse, default_key = _KEYED[key]
        parse(properties(text, default_key))
