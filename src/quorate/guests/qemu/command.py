"""QEMU's command line for a config, composed from the builders in `hardware` (vm-hardware). Pure.

IDs and addresses of devices are part of the migration contract: both nodes must get the same ones, also
when their versions of this program differ. Never change them for an existing machine version and layout.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from quorate.guests.qemu.devices import boot_order, drive_options, nic_options
from quorate.guests.qemu.drives import drives
from quorate.guests.qemu.firmware import firmware_options
from quorate.guests.qemu.hardware.chipset import chipset, virtio_iommu
from quorate.guests.qemu.hardware.clock import clock
from quorate.guests.qemu.hardware.context import CommandLineError as CommandLineError, Layout, NodeFacts, Vm
from quorate.guests.qemu.hardware.cpu import CPU_MODELS as CPU_MODELS, cpu
from quorate.guests.qemu.hardware.display import DISPLAYS as DISPLAYS, display
from quorate.guests.qemu.hardware.items import Chardev, Device, Item, MachineProperty, Option, rendered
from quorate.guests.qemu.hardware.machine_type import (
    check_installed,
    effective_type,
    machine_type,
    version_of,
    windows_level,
)
from quorate.guests.qemu.hardware.memory import MIN_MEMORY as MIN_MEMORY, memory, memory_of as memory_of
from quorate.guests.qemu.hardware.peripherals import agent_enabled as agent_enabled, peripherals
from quorate.guests.qemu.hardware.smbios import smbios
from quorate.guests.qemu.hardware.usage import Tracked, Usage
from quorate.guests.qemu.tpm import tpm_options
from quorate.guests.qemu.volume_access import default_cache, escaped, fallback_aio
from quorate.guests.startup import is_true
from quorate.schema.properties import properties

PROGRAM: Final = "/usr/bin/qemu-system-x86_64"
EVENT_SOCKET: Final = "/var/run/qmeventd.sock"
LOCKING_OFF: Final = "file.locking=off"

Machine = NodeFacts
"""Its released name."""

_BUILDERS: Final[tuple[Callable[[Vm], Iterable[Item]], ...]] = (
    smbios,
    cpu,
    memory,
    clock,
    display,
    peripherals,
)


@dataclass(frozen=True, slots=True)
class Command:
    """``unused`` names the keys and sub-keys of the config that have no effect."""

    argv: list[str]
    unused: list[str]


def describe(vmid: int, conf: Mapping[str, str], node: NodeFacts) -> Vm:
    """Return the VM as the builders see it. Raises CommandLineError."""
    usage = Usage(conf)
    options = usage.track("machine", properties(usage.conf.get("machine", ""), "type"))
    try:
        machine = machine_type(options)
        if node.machine:
            machine = machine_type({**options, **properties(node.machine, "type")})
        machine = effective_type(machine, conf, node.qemu)
        check_installed(machine, node.qemu, node.name)
    except ValueError as err:
        raise CommandLineError(f"'machine': {err}") from err
    return Vm(
        vmid=vmid,
        node=node,
        machine=machine,
        version=version_of(machine, node.qemu),
        windows=windows_level(conf.get("ostype")),
        layout=Layout.STANDARD,
        kvm=uses_kvm(usage.conf, available=node.kvm),
        usage=usage,
    )


def build(vmid: int, conf: Mapping[str, str], node: NodeFacts, *, incoming: str | None = None) -> Command:
    """Build the command for a config. Raises CommandLineError.

    ``incoming``: where a migration comes in, ``defer`` or ``unix:PATH``; the guest then waits.
    """
    try:
        vm = describe(vmid, conf, node)
        argv = [PROGRAM, *_argv(vm), *shlex.split(vm.conf.get("args", ""))]
    except CommandLineError:
        raise
    except ValueError as err:
        raise CommandLineError(str(err)) from err
    return Command([*argv, *(["-incoming", incoming, "-S"] if incoming else [])], vm.usage.unused())


def command_line(
    vmid: int, conf: Mapping[str, str], host: NodeFacts, *, incoming: str | None = None
) -> list[str]:
    """Return the arguments of `build`."""
    return build(vmid, conf, host, incoming=incoming).argv


def without_locking(argv: list[str], keys: Collection[str]) -> list[str]:
    """Return the command line with image locking turned off for the drives with these keys."""
    ids = {f"id=drive-{key}" for key in keys}
    return [
        f"{word},{LOCKING_OFF}" if option == "-drive" and not ids.isdisjoint(word.split(",")) else word
        for option, word in zip(["", *argv], argv, strict=False)
    ]


def pretty(words: list[str]) -> str:
    """One option a line, to be read and to be pasted into a shell."""
    return re.sub(r" (?=-[a-z])", " \\\\\n  ", shlex.join(words))


def uses_kvm(conf: Mapping[str, str], *, available: bool) -> bool:
    """Whether the VM runs on KVM: where it is there, unless the configuration says ``kvm: 0``. One that asks
    for KVM with ``kvm: 1`` gets nothing else. Raises CommandLineError."""
    wanted = conf.get("kvm")
    if wanted is not None and is_true(wanted) and not available:
        raise CommandLineError(
            "KVM virtualisation configured, but not available."
            " Either disable in VM configuration or enable in BIOS."
        )
    return available and (wanted is None or is_true(wanted))


def without_effect(conf: Mapping[str, str]) -> list[str]:
    """Name what the config asks for and the guest runs without, on a node that could run it."""
    return build(0, conf, NodeFacts(kvm=True, processors=1 << 20, path_of=lambda volume: f"/{volume}")).unused


def _argv(vm: Vm) -> Iterator[str]:
    devices = [item for builder in _BUILDERS for item in builder(vm)]
    buses = {str(item.properties.get("bus")) for item in devices if isinstance(item, Device)}
    machine = {"type": vm.machine.name, "accel": "kvm" if vm.kvm else "tcg"}
    extra = {}
    for item in (*_process(vm), *chipset(vm, buses), *devices, *virtio_iommu(vm)):
        if isinstance(item, MachineProperty):
            extra[item.name] = item.value
        else:
            yield from item.argv()
    host, order = vm.node, boot_order(vm.conf)
    yield from firmware_options(vm.conf, host.path_of, host.access_of, host.is_padded)
    yield from tpm_options(vm.vmid, vm.conf)
    vm.conf.get("tpmstate0")
    disks = _with_safe_aio(vm.conf, host)
    yield from drive_options(disks, host.path_of, order, aio=host.aio, access_of=host.access_of)
    yield from nic_options(vm.vmid, vm.conf, order, vhost=host.vhost)
    yield from ("-machine", ",".join(rendered({**machine, **extra})))


def _process(vm: Vm) -> Iterator[Item]:
    yield Option("-name", f"{escaped(vm.conf.get('name', f'vm{vm.vmid}'))},debug-threads=on")
    yield Option("-no-shutdown")
    yield Chardev("socket", {"id": "qmp", "path": vm.runtime_file("qmp"), "server": True, "wait": False})
    yield Option("-mon", "chardev=qmp,mode=control")
    yield Chardev("socket", {"id": "qmp-event", "path": EVENT_SOCKET, "reconnect": 5})
    yield Option("-mon", "chardev=qmp-event,mode=control")
    yield Option("-pidfile", vm.runtime_file("pid"))
    yield Option("-daemonize")
    yield Option("-nodefaults")
    yield Option("-boot", "menu=on,strict=on,reboot-timeout=1000")
    if vm.flag("freeze"):
        yield Option("-S")
    if not vm.flag("reboot", default=True):
        yield Option("-no-reboot")


def _with_safe_aio(conf: Mapping[str, str], host: Machine) -> Mapping[str, str]:
    """Default to another AIO mode on volumes for which io_uring is not safe."""
    changed = dict(conf.untracked if isinstance(conf, Tracked) else conf)
    for key, drive in drives(conf):
        if drive.volume and "aio" not in drive.options and not host.supports_io_uring(drive.volume):
            access = host.access_of(drive.volume)
            cache = None if drive.is_cdrom else drive.options.get("cache", default_cache(access, None))
            changed[key] = drive.with_options(aio=fallback_aio(access, cache)).to_text()
    return changed
