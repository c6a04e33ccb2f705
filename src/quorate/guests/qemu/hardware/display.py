"""The display adapter, its VNC server and the tablet (vm-hardware 7). Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from quorate.guests.qemu.hardware.context import CommandLineError, Vm
from quorate.guests.qemu.hardware.items import Device, Item, MachineProperty, Option
from quorate.guests.qemu.hardware.pci import address

DISPLAYS: Final = {"std": "VGA", "cirrus": "cirrus-vga", "vmware": "vmware-svga", "virtio": "virtio-vga"}


def display(vm: Vm) -> Iterator[Item]:
    """Yield the display, and the tablet that points on it."""
    kind = vm.options("vga", "type").get("type") or "std"
    if kind in DISPLAYS:
        yield Option("-vnc", f"unix:{vm.runtime_file('vnc')},password=on")
        yield from tablet(vm)
        yield Device(DISPLAYS[kind], {"id": "vga", **address(vm, "vga")})
    elif re.fullmatch(r"none|serial[0-3]", kind):
        yield Option("-nographic")
        yield Option("-vga", "none")
        if not vm.ovmf:
            yield MachineProperty("smm", False)
    else:
        known = ", ".join([*DISPLAYS, "serial0", "none"])
        raise CommandLineError(f"'vga': display '{kind}' is not supported, use one of: {known}")


def tablet(vm: Vm) -> Iterator[Item]:
    """Yield the tablet, if the VM has one."""
    if vm.flag("tablet", default=True):
        yield Device("usb-tablet", {"id": "tablet", "bus": "ehci.0" if vm.q35 else "uhci.0", "port": "1"})
