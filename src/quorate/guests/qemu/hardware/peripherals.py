"""Ports, the guest agent's channel, RNG, watchdog and shared memory. Pure."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from typing import Final

from quorate.config.guest import is_true
from quorate.guests.core.config.sizing import MIB, default_value
from quorate.guests.qemu.hardware.context import CommandLineError, Vm
from quorate.guests.qemu.hardware.items import Chardev, Device, Item, Object, Option, Properties
from quorate.guests.qemu.hardware.pci import address
from quorate.guests.qemu.hardware.values import number_in

RNG_SOURCES: Final = ("/dev/urandom", "/dev/random", "/dev/hwrng")
WATCHDOGS: Final = ("i6300esb", "ib700")
WATCHDOG_ACTIONS: Final = ("reset", "shutdown", "poweroff", "pause", "debug", "none")
MAX_SHARED_MEMORY: Final = 1 << 20
"""MiB; more does not fit into a guest's address space."""


def peripherals(vm: Vm) -> Iterator[Item]:
    """Yield the VM's small devices."""
    yield from _ports(vm)
    yield from _agent(vm)
    builders: dict[str, Callable[[Vm], Iterator[Item]]] = {
        "rng0": _rng,
        "watchdog": _watchdog,
        "ivshmem": _shared_memory,
    }
    for key, builder in builders.items():
        try:
            yield from builder(vm) if key in vm.conf else ()
        except ValueError as err:
            raise CommandLineError(f"'{key}': {err}") from err


def agent_enabled(conf: Mapping[str, str]) -> bool:
    """Return whether the VM has a channel for the guest agent."""
    return is_true(default_value(conf.get("agent", "0"), "enabled"))


def rng_limits(options: Mapping[str, str]) -> Properties:
    """Return the rate limit in the sub-keys of ``rng0`` as device properties. Raises ValueError."""
    count = number_in("max_bytes", options.get("max_bytes", "1024"), 0, (1 << 63) - 1)
    period = number_in("period", options.get("period", "1000"), 1 if count else 0, (1 << 32) - 1)
    return {"max-bytes": count, "period": period} if count else {}


def shared_file(options: Mapping[str, str], vmid: int = 0) -> tuple[str, int]:
    """Return the file and its size in MiB for the sub-keys of ``ivshmem``. Raises ValueError."""
    size = number_in("size", options.get("size", ""), 1, MAX_SHARED_MEMORY)
    if size.bit_count() != 1:  # QEMU would abort
        raise ValueError(f"size must be a power of two, such as {1 << size.bit_length()}, not {size}")
    name = options.get("name", str(vmid))
    if not re.fullmatch(r"[a-zA-Z0-9-]{1,200}", name):
        raise ValueError(f"name must be up to 200 letters, digits and hyphens, not '{name}'")
    return f"/dev/shm/pve-shm-{name}", size


def _ports(vm: Vm) -> Iterator[Item]:
    for name in (f"serial{number}" for number in range(4)):
        if (path := vm.conf.get(name)) is not None:
            yield (
                _socket(vm, name, name) if path == "socket" else Chardev("serial", {"id": name, "path": path})
            )
            yield Device("isa-serial", {"chardev": name})
    for name in (f"parallel{number}" for number in range(3)):
        if (path := vm.conf.get(name)) is not None:
            # A USB printer port lacks the ioctls of a parallel port.
            yield Chardev(
                "serial" if path.startswith("/dev/usb/") else "parallel", {"id": name, "path": path}
            )
            yield Device("isa-parallel", {"chardev": name})


def _agent(vm: Vm) -> Iterator[Item]:
    options = vm.options("agent", "enabled")
    kind = options.get("type", "virtio")
    if not is_true(options.get("enabled")):
        return
    yield _socket(vm, "qga0", "qga")
    if kind == "isa":
        yield Device("isa-serial", {"chardev": "qga0"})
    else:
        yield Device("virtio-serial", {"id": "qga0", **address(vm, "qga0")})
        yield Device("virtserialport", {"bus": "qga0.0", "chardev": "qga0", "name": "org.qemu.guest_agent.0"})


def _rng(vm: Vm) -> Iterator[Item]:
    options = vm.options("rng0", "source")
    source = _one_of("source", options.get("source", ""), RNG_SOURCES)
    yield Object("rng-random", {"id": "rng0", "filename": source})
    yield Device("virtio-rng-pci", {"rng": "rng0", **rng_limits(options), **address(vm, "rng0")})


def _watchdog(vm: Vm) -> Iterator[Item]:
    options = vm.options("watchdog", "model")
    model = _one_of("model", options.get("model", WATCHDOGS[0]), WATCHDOGS)
    yield Device(model, {"id": "watchdog", **({} if model == "ib700" else address(vm, "watchdog"))})
    if "action" in options:
        yield Option("-watchdog-action", _one_of("action", options["action"], WATCHDOG_ACTIONS))


def _shared_memory(vm: Vm) -> Iterator[Item]:
    path, size = shared_file(vm.options("ivshmem"), vm.vmid)
    yield Object(
        "memory-backend-file", {"id": "ivshmem", "share": True, "mem-path": path, "size": size * MIB}
    )
    yield Device("ivshmem-plain", {"memdev": "ivshmem", **address(vm, "ivshmem")})


def _one_of(name: str, value: str, allowed: tuple[str, ...]) -> str:
    if value not in allowed:
        raise ValueError(f"{name} must be one of {', '.join(allowed)}, not '{value}'")
    return value


def _socket(vm: Vm, name: str, suffix: str) -> Chardev:
    return Chardev("socket", {"id": name, "path": vm.runtime_file(suffix), "server": True, "wait": False})
