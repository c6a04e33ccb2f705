"""Acquires resources of the node for a VM's start, other than its volumes; `release` frees them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Final

from quorate.guests.qemu import hugepages, shared_memory
from quorate.guests.qemu.hardware.context import Layout, NodeFacts, Vm
from quorate.guests.qemu.hardware.memory import backends
from quorate.guests.qemu.hardware.peripherals import shared_file
from quorate.node.host import Host

_PREPARE: Final[tuple[Callable[[Host, int, Mapping[str, str], NodeFacts], NodeFacts], ...]] = ()


def prepare_resources(host: Host, vmid: int, conf: Mapping[str, str], facts: NodeFacts) -> NodeFacts:
    """Acquire what the config needs before QEMU starts; return the facts with what was acquired.

    Hold the VM's lock. Raises GuestError; the caller then runs `release.release_node`.
    """
    for prepare in _PREPARE:
        facts = prepare(host, vmid, conf, facts)
    return facts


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
