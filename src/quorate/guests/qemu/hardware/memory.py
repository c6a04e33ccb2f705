"""Memory and the balloon device (vm-hardware 4). Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from quorate.guests.config import DEFAULT_MEMORY, MIB, default_value
from quorate.guests.qemu.hardware.context import CommandLineError, Vm
from quorate.guests.qemu.hardware.items import Device, Item, Option
from quorate.guests.qemu.hardware.pci import address

MIN_MEMORY: Final = 16


def memory(vm: Vm) -> Iterator[Item]:
    """Yield ``-m`` and the balloon."""
    yield Option("-m", str(memory_of(vm.conf)))
    if vm.conf.get("balloon") != "0":
        reporting = {"free-page-reporting": vm.version >= (6, 2) or None}
        yield Device("virtio-balloon-pci", {"id": "balloon0", **address(vm, "balloon0"), **reporting})


def memory_of(conf: Mapping[str, str]) -> int:
    """Return the VM's memory in MiB. Raises CommandLineError."""
    text = default_value(conf.get("memory", str(DEFAULT_MEMORY // MIB)), "current")
    if not text.isdecimal() or int(text) < MIN_MEMORY:
        raise CommandLineError(f"'memory': '{text}' is no number of MiB from {MIN_MEMORY} up")
    return int(text)
