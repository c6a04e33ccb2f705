"""Finds out whether this node uses the devices of a LUN. Devices are kernel names, such as ``sdb``."""

from __future__ import annotations

import errno
import os
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

_BLOCK: Final = Path("/sys/class/block")
_OBSERVERS: Final = ("multipathd", "systemd-udevd", "(udev-worker)")
"""These open a disk only to examine it; multipathd keeps every path open."""


def open_devices(devices: Collection[str]) -> set[str]:
    """Return those of the devices that a process has open."""
    paths, found = {f"/dev/{device}": device for device in devices}, set()
    # Reads only the links: stat would block on the files of other, hanging storages
    for process in Path("/proc").glob("[0-9]*") if paths else ():
        with suppress(OSError):
            for descriptor in (process / "fd").iterdir():
                with suppress(OSError):
                    device = paths.get(str(descriptor.readlink()))
                    if device and (process / "comm").read_text(errors="replace").strip() not in _OBSERVERS:
                        found.add(device)
    return found


def with_partitions(device: str) -> set[str]:
    """Return a device and its partitions, whether the kernel or kpartx has created them."""
    own = (part.parent.name for part in (_BLOCK / device).glob("*/partition"))
    return {device, *own, *_mapped_partitions(device)}


def layers_above(devices: Collection[str]) -> set[str]:
    """Return the devices and all that is stacked on them, such as partitions, multipath and encryption."""
    found, pending = set[str](), set(devices)
    while pending:
        found.add(device := pending.pop())
        holders = {holder.name for holder in (_BLOCK / device).glob("holders/*")}
        pending |= (with_partitions(device) | holders) - found
    return found


def is_held(device: str) -> bool:
    """Return whether a mount, a logical volume or another part of the kernel holds a device."""
    for name in _mapped_partitions(device) or [device]:
        try:
            os.close(os.open(f"/dev/{name}", os.O_RDONLY | os.O_EXCL | os.O_NONBLOCK))
        except OSError as err:
            if err.errno not in (errno.ENXIO, errno.ENOENT):  # offline or gone; EBUSY takes precedence
                return True
    return False


def _mapped_partitions(device: str) -> list[str]:
    names = []
    for holder in (_BLOCK / device).glob("holders/dm-*"):
        with suppress(OSError):  # removed meanwhile
            if (holder / "dm/uuid").read_text().startswith("part"):
                names.append(holder.name)
    return names
