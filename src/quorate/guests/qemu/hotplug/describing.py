"""Describes the hardware of any config as a VM's running QEMU would have it, with the builders of a start."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial
from typing import Final, TypeVar

from quorate.guests.core.errors import GuestError
from quorate.guests.qemu.config.drives import Nic, nics
from quorate.guests.qemu.disks.volume_access import plain_file
from quorate.guests.qemu.hardware.context import NodeFacts, Vm
from quorate.guests.qemu.hardware.items import (
    BlockBackend,
    Chardev,
    Device,
    MachineProperty,
    Netdev,
    Object,
)
from quorate.guests.qemu.hardware.nics import RUNNING_MTUS
from quorate.guests.qemu.host.node_facts import is_safe_for_io_uring
from quorate.guests.qemu.hotplug.parts import Hardware, Kind, Part
from quorate.guests.qemu.hotplug.plan import Conf, Describe
from quorate.guests.qemu.passthrough.assignment import Assignment, UsbTarget
from quorate.guests.qemu.passthrough.selection import locate_usb
from quorate.guests.qemu.qmp.monitor import Monitor
from quorate.guests.qemu.run.command import describe, items
from quorate.guests.qemu.run.running import running_facts, running_mtus
from quorate.node.host import Host
from quorate.schema.properties import properties
from quorate.storage.names import StorageError

_KINDS: Final = {Device: Kind.DEVICE, Netdev: Kind.NETDEV, Object: Kind.OBJECT}
_DRIVE_OPTION: Final = re.compile(r"([^=,]+)=((?:[^,]|,,)*)")

T = TypeVar("T")


def describer(host: Host, vmid: int, monitor: Monitor, current: Conf) -> Describe:
    """``current``: the config that QEMU has now. Raises GuestError, MonitorError."""
    running = running_facts(host, vmid, monitor)
    mtus = properties(running_mtus(str(running.machine), monitor), "")
    # Each fact is looked up once, so that two descriptions differ only where their configs do.
    facts = replace(
        running,
        path_of=_lenient(running.path_of, lambda volume: f"/{volume}"),
        access_of=_lenient(running.access_of, plain_file),
        is_padded=_lenient(running.is_padded, lambda _volume: False),
        supports_io_uring=_lenient(partial(is_safe_for_io_uring, host), lambda _volume: False),
        bridge_mtu=cache(running.bridge_mtu),
    )

    usb_target = cache(partial(_mapped_usb, host, vmid))

    def hardware(conf: Conf) -> Hardware:
        targets = {key: usb_target(key, conf[key]) for key in conf if key.startswith("usb")}
        assigned = Assignment(usb={key: target for key, target in targets.items() if target is not None})
        conf = {**conf, RUNNING_MTUS: _kept_mtus(mtus, current, conf, facts)}
        return hardware_of(describe(vmid, conf, replace(facts, devices=assigned)))

    return hardware


def hardware_of(vm: Vm) -> Hardware:
    """Sort a VM's command line into the parts that have an ID, and the rest. Raises ValueError."""
    parts, fixed = [], []
    for item in items(vm):
        if isinstance(item, BlockBackend):
            options = {name: value.replace(",,", ",") for name, value in _DRIVE_OPTION.findall(item.options)}
            parts.append(Part(Kind.DRIVE, item.id, options))
        elif isinstance(item, Chardev) and item.id is not None:
            parts.append(Part(Kind.CHARDEV, item.id, {"text": item.argv()[-1]}))
        elif isinstance(item, Device | Netdev | Object) and item.id is not None:
            parts.append(Part(_KINDS[type(item)], item.id, item.qmp_arguments()))
        else:
            fixed += [f"{item.name}={item.value}"] if isinstance(item, MachineProperty) else item.argv()
    return Hardware(tuple(parts), tuple(fixed), tuple(vm.usage.unused()), vm.kvm)


def _lenient(look_up: Callable[[str], T], fallback: Callable[[str], T]) -> Callable[[str], T]:
    """A volume whose storage is gone must not prevent its own removal. New volumes are checked separately."""

    @cache
    def result(volume: str) -> T:
        try:
            return look_up(volume)
        except StorageError:
            return fallback(volume)

    return result


def _mapped_usb(host: Host, vmid: int, key: str, value: str) -> UsbTarget | None:
    """Resolve a mapping. A device that has left the node can still be removed from the VM."""
    with suppress(GuestError):
        if "mapping" in properties(value, "host"):
            return locate_usb(host, vmid, key, value)[0]
    return None


def _kept_mtus(mtus: Mapping[str, str], current: Conf, conf: Conf, facts: NodeFacts) -> str:
    """A NIC keeps the MTU that its guest was told, unless it is replaced or its bridge cannot carry that."""
    before = {f"net{number}": _identity(nic) for number, nic in nics(current)}
    kept = []
    for number, nic in nics(conf):
        key = f"net{number}"
        if key in mtus and nic.bridge is not None and before.get(key) == _identity(nic):
            limit = facts.bridge_mtu(nic.bridge)
            kept += [f"{key}={mtus[key]}"] if limit is None or int(mtus[key]) <= limit else []
    return ",".join(kept)


def _identity(nic: Nic) -> tuple[object, ...]:
    return nic.model, nic.mac, nic.bridge is None, nic.options.get("mtu", "1"), nic.options.get("queues", "0")
