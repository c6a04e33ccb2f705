"""Memory: NUMA nodes, huge pages, modules for hot-plug, and the balloon device. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.guests.core.config.sizing import DEFAULT_MEMORY, MIB, default_value
from quorate.guests.qemu.hardware.context import CommandLineError, Vm
from quorate.guests.qemu.hardware.cpu import cpu_argument
from quorate.guests.qemu.hardware.items import Device, Item, MachineProperty, Object, Option, Properties
from quorate.guests.qemu.hardware.pci import address
from quorate.guests.qemu.hardware.values import hotplugs, index_list, number_in, ranges
from quorate.schema.properties import properties

MIN_MEMORY: Final = 16
GIB: Final = 1024
"""All sizes here are in MiB."""
MAX_HOTPLUG_MEMORY: Final = 4096 * GIB
MODULE_SLOTS: Final = 255
MODULES_PER_SIZE: Final = 32
NUMA_KEYS: Final = tuple(f"numa{number}" for number in range(8))
POLICIES: Final = ("preferred", "bind", "interleave")
_MODEL_ADDRESS_BITS: Final = 40
"""What QEMU's named models, and all emulated ones, report."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Backend:
    """Memory of the host. ``page_size``: of its huge pages. ``shared``: another process maps it too."""

    id: str
    size: int
    page_size: int | None = None
    shared: bool = False
    host_nodes: tuple[int, ...] = ()
    policy: str | None = None

    @classmethod
    def of(cls, arguments: Mapping[str, object]) -> Backend:
        """Return the backend of a module from the arguments of its ``object-add``."""
        page_size = next((size for size in (2, GIB) if arguments.get("mem-path") == hugetlbfs(size)), None)
        return cls(id=str(arguments["id"]), size=int(str(arguments["size"])) // MIB, page_size=page_size)

    def item(self) -> Item:
        common: Properties = {"id": self.id, "size": self.size * MIB}
        if self.page_size is not None:
            file: Properties = {"mem-path": hugetlbfs(self.page_size), "share": True, "prealloc": True}
            backend = Object("memory-backend-file", {**common, **file})
        elif self.shared:
            backend = Object("memory-backend-memfd", {**common, "share": True})
        else:
            backend = Object("memory-backend-ram", common)
        if not self.host_nodes:
            return backend
        nodes = [f"host-nodes={run}" for run in ranges(self.host_nodes)]  # a repeated key
        return Option("-object", ",".join([backend.argv()[1], *nodes, f"policy={self.policy}"]))


@dataclass(frozen=True, slots=True)
class NumaNode:
    cpus: tuple[int, ...]
    backend: Backend


def memory(vm: Vm) -> Iterator[Item]:
    """Yield ``-m``, the NUMA nodes, the memory modules and the balloon."""
    nodes, total = _numa_nodes(vm), memory_of(vm.conf)
    if hotplugs(vm.conf, "memory"):
        yield Option("-m", f"size={_fixed_size(vm)},slots={MODULE_SLOTS},maxmem={_max_memory(vm)}M")
    else:
        yield Option("-m", str(total))
    for number, node in enumerate(nodes):
        cpus = ",".join(f"cpus={run}" for run in ranges(node.cpus))
        yield node.backend.item()
        yield Option("-numa", f"node,nodeid={number},{cpus},memdev={node.backend.id}")
    for number, backend in enumerate(_modules(vm)):
        yield backend.item()
        yield Device("pc-dimm", {"id": f"dimm{number}", "memdev": backend.id, "node": number % len(nodes)})
    if not nodes and _has_virtiofs(vm):
        yield Backend(id="virtiofs-mem", size=total, shared=True).item()
        yield MachineProperty("memory-backend", "virtiofs-mem")
    if not vm.flag("allow-ksm", default=True):
        yield MachineProperty("mem-merge", False)
    if vm.conf.get("balloon") != "0":
        reporting = {"free-page-reporting": vm.version >= (6, 2) or None}
        yield Device("virtio-balloon-pci", {"id": "balloon0", **address(vm, "balloon0"), **reporting})


def memory_of(conf: Mapping[str, str]) -> int:
    """Return the VM's memory in MiB. Raises CommandLineError."""
    text = default_value(conf.get("memory", str(DEFAULT_MEMORY // MIB)), "current")
    if not text.isdecimal() or int(text) < MIN_MEMORY:
        raise CommandLineError(f"'memory': '{text}' is no number of MiB from {MIN_MEMORY} up")
    return int(text)


def backends(vm: Vm) -> list[Backend]:
    """Return the backends of the NUMA nodes and modules. Raises CommandLineError."""
    return [*(node.backend for node in _numa_nodes(vm)), *_modules(vm)]


def hugetlbfs(page_size: int) -> str:
    """Return where the file system with huge pages of this size is mounted."""
    return f"/run/hugepages/kvm/{page_size * 1024}kB"


def parse_numa_node(options: Mapping[str, str], backend_id: str = "") -> NumaNode:
    """Parse the sub-keys of ``numaN``. Raises ValueError."""
    for key in ("cpus", "memory"):
        if key not in options:
            raise ValueError(f"'{key}' is missing")
    size = number_in("memory", options["memory"].removesuffix(".0"), 1, 1 << 32)
    backend = Backend(id=backend_id, size=size)
    if "hostnodes" in options:
        if options.get("policy") not in POLICIES:
            raise ValueError(f"'hostnodes' needs a 'policy': {', '.join(POLICIES)}")
        backend = replace(backend, host_nodes=index_list(options["hostnodes"]), policy=options["policy"])
    return NumaNode(index_list(options["cpus"]), backend)


def _numa_nodes(vm: Vm) -> list[NumaNode]:
    keys = [key for key in NUMA_KEYS if key in vm.conf]
    is_hotplug = hotplugs(vm.conf, "memory")
    if is_hotplug and (keys or _has_virtiofs(vm)):
        conflict = f"'{keys[0]}'" if keys else "virtiofs"
        raise CommandLineError(
            f"memory hot-plug does not work with {conflict}: remove 'memory' from 'hotplug'"
        )
    if not vm.flag("numa"):
        if is_hotplug or "hugepages" in vm.conf:
            feature = "memory hotplug" if is_hotplug else "hugepages"
            raise CommandLineError(f"NUMA needs to be enabled for {feature}: set 'numa' to 1")
        for key in keys:
            vm.ignore(key, None, "needs 'numa: 1'")
        return []
    nodes = _given_nodes(vm, keys) if keys else _socket_nodes(vm)
    shared = _has_virtiofs(vm)
    return [replace(node, backend=_with_pages(vm, replace(node.backend, shared=shared))) for node in nodes]


def _socket_nodes(vm: Vm) -> list[NumaNode]:
    """One node for each socket. What cannot be shared equally goes to the first nodes, in whole pages."""
    sockets, cores = vm.count("sockets", 1), vm.count("cores", 1)
    total = _fixed_size(vm) if hotplugs(vm.conf, "memory") else memory_of(vm.conf)
    unit = min(_page_sizes(vm), default=1)
    if total % unit or total < sockets * unit:
        raise CommandLineError(
            f"'memory': {total} MiB cannot be divided among {sockets} NUMA node(s) in pages of {unit} MiB"
        )
    share, rest = divmod(total // unit, sockets)
    return [
        NumaNode(
            tuple(range(socket * cores, (socket + 1) * cores)),
            Backend(id=f"ram-node{socket}", size=(share + (socket < rest)) * unit),
        )
        for socket in range(sockets)
    ]


def _given_nodes(vm: Vm, keys: list[str]) -> list[NumaNode]:
    nodes: list[NumaNode] = []
    unassigned = set(range(vm.count("sockets", 1) * vm.count("cores", 1)))
    for number, key in enumerate(keys):
        if key != NUMA_KEYS[number]:
            raise CommandLineError(
                f"'{key}': NUMA nodes must be numbered without gaps; numa{number} is missing"
            )
        try:
            node = parse_numa_node(vm.options(key), f"ram-node{number}")
        except ValueError as err:
            raise CommandLineError(f"'{key}': {err}") from err
        if wrong := sorted({*node.cpus} - unassigned):
            raise CommandLineError(f"'{key}': vCPU {wrong[0]} does not exist, or is in another NUMA node")
        for host_node in node.backend.host_nodes:
            if not vm.node.has_numa_node(host_node):
                raise CommandLineError(f"'{key}': node '{vm.node.name}' has no NUMA node {host_node}")
        unassigned -= {*node.cpus}
        nodes.append(node)
    if (size := sum(node.backend.size for node in nodes)) != (total := memory_of(vm.conf)):
        raise CommandLineError(f"the memory of the NUMA nodes adds up to {size} MiB, but 'memory' is {total}")
    return nodes


def _modules(vm: Vm) -> Iterator[Backend]:
    if not hotplugs(vm.conf, "memory"):
        return
    total, reached, limit = memory_of(vm.conf), _fixed_size(vm), _max_memory(vm)
    if not reached <= total <= limit:
        raise CommandLineError(f"'memory': with memory hot-plug it must be from {reached} to {limit} MiB")
    first = GIB if _page_sizes(vm) == (GIB,) else GIB // 2
    number = 0
    while reached < total:
        size = first << (number // MODULES_PER_SIZE)
        if number == MODULE_SLOTS or reached + size > total:
            larger = f" or {reached + size}" if number < MODULE_SLOTS and reached + size <= limit else ""
            raise CommandLineError(
                f"'memory': {total} MiB does not end on a module for hot-plug: use {reached}{larger}"
            )
        yield _with_pages(vm, Backend(id=f"mem-dimm{number}", size=size))
        reached, number = reached + size, number + 1


def _fixed_size(vm: Vm) -> int:
    """The memory that cannot be unplugged."""
    return GIB * vm.count("sockets", 1) if _page_sizes(vm) == (GIB,) else GIB


def _max_memory(vm: Vm) -> int:
    """Half of the address space: the rest is for PCI devices and the alignment of modules."""
    cpu = properties(cpu_argument(vm), "model")
    bits = vm.node.address_bits() if vm.kvm else _MODEL_ADDRESS_BITS
    if "phys-bits" in cpu:
        bits = int(cpu["phys-bits"])
    elif cpu["model"] not in ("host", "max") and "host-phys-bits" not in cpu:
        bits = min(bits, _MODEL_ADDRESS_BITS)
    return min(1 << max(0, bits - bits % 2 - 21), MAX_HOTPLUG_MEMORY)


def _page_sizes(vm: Vm) -> tuple[int, ...]:
    """The sizes of huge pages that the VM may use, largest first."""
    match vm.conf.get("hugepages"):
        case None:
            return ()
        case "any":
            return (GIB, 2) if vm.node.has_huge_pages(GIB) else (2,)
        case "2" | "1024" as size:
            return (int(size),)
        case other:
            raise CommandLineError(f"'hugepages': use 2, 1024 or any, not '{other}'")


def _with_pages(vm: Vm, backend: Backend) -> Backend:
    sizes = _page_sizes(vm)
    fitting = next((size for size in sizes if backend.size % size == 0), None)
    if sizes and fitting is None:
        raise CommandLineError(
            f"'hugepages': a NUMA node has {backend.size} MiB, which is not a multiple of {sizes[-1]} MiB"
        )
    return replace(backend, page_size=fitting)


def _has_virtiofs(vm: Vm) -> bool:
    return any(re.fullmatch(r"virtiofs\d+", key) for key in vm.conf)
