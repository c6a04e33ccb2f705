"""Serial ports and the guest agent's channel (vm-hardware 8). Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from quorate.guests.config import default_value
from quorate.guests.qemu.hardware.context import Vm
from quorate.guests.qemu.hardware.items import Chardev, Device, Item
from quorate.guests.qemu.hardware.pci import address
from quorate.guests.startup import is_true


def peripherals(vm: Vm) -> Iterator[Item]:
    """Yield the VM's small devices."""
    for name in (f"serial{number}" for number in range(4)):
        if (kind := vm.conf.get(name)) is not None:
            yield (
                _socket(vm, name, name) if kind == "socket" else Chardev("serial", {"id": name, "path": kind})
            )
            yield Device("isa-serial", {"chardev": name})
    if is_true(vm.options("agent", "enabled").get("enabled")):
        yield _socket(vm, "qga0", "qga")
        yield Device("virtio-serial", {"id": "qga0", **address(vm, "qga0")})
        yield Device("virtserialport", {"chardev": "qga0", "name": "org.qemu.guest_agent.0"})


def agent_enabled(conf: Mapping[str, str]) -> bool:
    """Return whether the VM has a channel for the guest agent."""
    return is_true(default_value(conf.get("agent", "0"), "enabled"))


def _socket(vm: Vm, name: str, suffix: str) -> Chardev:
    return Chardev("socket", {"id": name, "path": vm.runtime_file(suffix), "server": True, "wait": False})
