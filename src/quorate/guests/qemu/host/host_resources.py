"""Acquires resources of the node for a VM's start, other than its volumes; `release` frees them."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from quorate.guests.qemu.hardware.context import Layout, Vm
from quorate.guests.qemu.hardware.memory import backends
from quorate.guests.qemu.hardware.peripherals import shared_file
from quorate.guests.qemu.host import hugepages, shared_memory
from quorate.node.host import Host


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
