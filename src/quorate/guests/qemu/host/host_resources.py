"""Acquires resources of the node for a VM's start, other than its volumes; `release` frees them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace

from quorate.guests.qemu.hardware.context import Layout, NodeFacts, Vm
from quorate.guests.qemu.hardware.layout import is_legacy_machine
from quorate.guests.qemu.hardware.memory import backends
from quorate.guests.qemu.hardware.peripherals import shared_file
from quorate.guests.qemu.host import hugepages, shared_memory
from quorate.guests.qemu.passthrough.lifecycle import reserve_devices
from quorate.node.host import Host


def prepare_resources(host: Host, vmid: int, conf: Mapping[str, str], facts: NodeFacts) -> NodeFacts:
    """Acquire what the config needs before QEMU starts; return the facts with what was acquired.

    Hold the VM's lock. Raises GuestError; the caller then runs `release.release_node`.
    """
    if facts.resumes and facts.machine and is_legacy_machine(facts.machine):
        return facts  # that version ran the guest without the node's devices, so its state has none
    return replace(facts, devices=reserve_devices(host, vmid, conf))


@contextmanager
def provided_memory(host: Host, vm: Vm) -> Iterator[None]:
    """Provide the huge pages and the shared memory that QEMU maps within the block. Raises GuestError."""
    if vm.layout is Layout.LEGACY:
        yield
        return
    if "ivshmem" in vm.conf:
        shared_memory.claim(host, vm.vmid, shared_file(vm.options("ivshmem"), vm.vmid)[0])
    with hugepages.reserved(host, vm.vmid, backends(vm), keep=vm.flag("keephugepages")):
        yield
