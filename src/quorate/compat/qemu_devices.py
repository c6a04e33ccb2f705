"""Released functions that give parts of the legacy layout as arguments. New code uses `hardware`. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace

from quorate.guests.qemu.hardware import legacy
from quorate.guests.qemu.hardware.backends import check_formats
from quorate.guests.qemu.hardware.boot import FIRST_BOOT_INDEX as FIRST_BOOT_INDEX, consecutive_indexes
from quorate.guests.qemu.hardware.context import NodeFacts
from quorate.guests.qemu.hardware.disks import (
    CONTROLLERS as CONTROLLERS,
    DEFAULT_CONTROLLER as DEFAULT_CONTROLLER,
)
from quorate.guests.qemu.hardware.items import arguments
from quorate.guests.qemu.hardware.nics import tap_name as tap_name
from quorate.guests.qemu.run.command import describe

_NODE = NodeFacts(kvm=True, processors=1, path_of=str, machine="pc", resumes=True)


def boot_order(conf: Mapping[str, str]) -> dict[str, int]:
    """Return the boot indexes by device."""
    return consecutive_indexes(conf)


def drive_options(
    conf: Mapping[str, str], path_of: Callable[[str], str], order: Mapping[str, int], *, aio: str
) -> Iterator[str]:
    """Yield the drives, each controller before its first one."""
    check_formats(conf)
    return arguments(legacy.disks(describe(0, conf, replace(_NODE, path_of=path_of, aio=aio)), order))


def nic_options(
    vmid: int, conf: Mapping[str, str], order: Mapping[str, int], *, vhost: bool
) -> Iterator[str]:
    """Yield the NICs."""
    return arguments(legacy.nics(describe(vmid, conf, replace(_NODE, vhost=vhost)), order))
