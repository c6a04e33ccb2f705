"""Refuses values of VM options when they are set, instead of at the next start. No I/O.

The declarations in `options` have checked the syntax. Here the parsers that a start uses get the value.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from quorate.base.errors import raising
from quorate.guests.core.startup import parse_startup
from quorate.guests.qemu.cloudinit import cloud_options
from quorate.guests.qemu.config.boot_order import explicit_order
from quorate.guests.qemu.config.drive_checks import drive_problems
from quorate.guests.qemu.config.drives import DISKS, NICS, UNUSED, Drive, Nic
from quorate.guests.qemu.hardware.checks import check_hardware_value
from quorate.guests.qemu.hardware.machine_type import parse_machine
from quorate.guests.qemu.hardware.nics import MIN_MTU
from quorate.guests.qemu.options.general import HOTPLUG_FEATURES
from quorate.guests.qemu.passthrough.syntax import kind_of, parse_option
from quorate.node.net.bridge_ports import BridgeError, Port
from quorate.schema.formats import split_list

_TAG: Final = re.compile(r"\w[\w+.-]*")
_BOOTABLE: Final = re.compile(r"(ide|sata|scsi|virtio|net|hostpci|usb)\d+")


def value_problems(values: Mapping[str, str], old: Mapping[str, str]) -> dict[str, str]:
    """Return, by key, why a value cannot work in any VM.

    ``old``: the config that the values change. What it has is not refused, because clients send it back.
    """
    problems = {}
    for key, value in values.items():
        try:
            if key == "tags":
                _check_tags(value, old.get(key, ""))
            elif value and value != old.get(key):
                _check_value(key, value)
        except ValueError as err:
            problems[key] = str(err).removeprefix(f"'{key}': ")
    return problems


def check_values(
    given: Mapping[str, str], conf: Mapping[str, str], old: Mapping[str, str] | None = None
) -> None:
    """Raise ValueError for new values that do not fit the config ``conf``, which includes them.

    ``old``: the config without them. What it had is not refused, because clients send it back.
    """
    old = old or {}
    if problems := value_problems(given, old):
        raise ValueError("; ".join(f"'{key}': {problem}" for key, problem in problems.items()))
    if "boot" in given:
        for device in missing_boot_devices(conf):
            if device not in missing_boot_devices(old):
                raise ValueError(f"'boot': device '{device}' does not exist")


def missing_boot_devices(conf: Mapping[str, str]) -> list[str]:
    """List the entries of ``boot: order=`` that the config does not have."""
    return [device for device in explicit_order(conf) or () if device not in conf]


def _check_value(key: str, value: str) -> None:
    if key in DISKS:
        if problems := list(drive_problems(key, Drive.parse(value))):
            raise ValueError("; ".join(problems))
    elif key in UNUSED and Drive.parse(value).volume is None:
        raise ValueError(f"'{value}' is not a volume (STORAGE:NAME)")
    elif key == "boot":
        for device in explicit_order({key: value}) or ():
            if not _BOOTABLE.fullmatch(device):
                raise ValueError(f"'{device}' is not a drive, a NIC, hostpciN or usbN")
    elif key in NICS:
        _check_nic(key, Nic.parse(value))
    elif key == "hotplug":
        if value not in ("0", "1") and (
            unknown := [w for w in split_list(value) if w not in HOTPLUG_FEATURES]
        ):
            raise ValueError(
                f"unknown feature '{unknown[0]}': use 0, 1, or some of {', '.join(HOTPLUG_FEATURES)}"
            )
    elif key == "machine":
        parse_machine(value)
    elif (kind := kind_of(key)) is not None:
        parse_option(kind, value)
    elif key in cloud_options.CHECKED_KEYS:
        cloud_options.check_value(key, value)
    elif key == "startup":
        parse_startup(value)
    else:
        check_hardware_value(key, value)


def _check_nic(key: str, nic: Nic) -> None:
    if nic.bridge is None:
        return
    if nic.model == "virtio" and 1 < int(nic.options.get("mtu", "1")) < MIN_MTU:
        raise ValueError(f"mtu must be at least {MIN_MTU}, or 1 for the bridge's")
    with raising(ValueError, BridgeError):
        Port.of(key, nic.options)


def _check_tags(tags: str, old: str) -> None:
    """Refuse a malformed tag, unless an older version has stored it."""
    for tag in split_list(tags):
        if not _TAG.fullmatch(tag) and tag.lower() not in split_list(old.lower()):
            raise ValueError(f"invalid tag '{tag}': use letters, digits and _ + . -")
