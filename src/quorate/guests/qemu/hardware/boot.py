"""The order in which the firmware tries to boot from devices. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from quorate.guests.core.config.sizing import boot_devices
from quorate.guests.qemu.config.drives import NICS, drives
from quorate.guests.qemu.hardware.context import Layout, Vm
from quorate.schema.properties import properties

FIRST_BOOT_INDEX: Final = 100
"""Lower ones are free, so that ``args`` can put a device first."""
_CLASS_SIZE: Final = 100


def boot_indexes(vm: Vm) -> dict[str, int]:
    """Return the ``bootindex`` of each key that the VM boots from; ``order=`` may name absent devices."""
    text = vm.conf.get("boot", "cdn")
    conf, options = vm.usage.conf.untracked, properties(text, "legacy")
    if "order" in options or vm.layout is not Layout.STANDARD:
        return consecutive_indexes(conf)
    cds = {key: drive for key, drive in drives(conf) if drive.is_cdrom}
    classes = {
        "c": [key for key in [conf.get("bootdisk", "")] if key in conf and key not in cds],
        "d": [key for key, drive in cds.items() if not drive.is_cloud_init],
        "n": [key for key in NICS if key in conf],
    }
    return {
        key: FIRST_BOOT_INDEX + _CLASS_SIZE * position + offset
        for position, letter in enumerate(options.get("legacy", ""))
        for offset, key in enumerate(classes.get(letter, ()))
    }


def consecutive_indexes(conf: Mapping[str, str]) -> dict[str, int]:
    """Number the devices of ``order=``, or the first device of each letter's class."""
    return {key: FIRST_BOOT_INDEX + position for position, key in enumerate(boot_devices(conf))}
