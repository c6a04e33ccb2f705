"""QEMU's command line for a configuration (guests 1.8). Pure.

Names and addresses of devices are part of the migration contract: both nodes must get the same ones, also
when their versions of this program differ. Never change them for an existing machine type.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from quorate.guests.config import DEFAULT_MEMORY, MIB, default_value
from quorate.guests.qemu.devices import boot_order, drive_options, nic_options
from quorate.guests.qemu.drives import drives, nics
from quorate.guests.qemu.firmware import firmware_options
from quorate.guests.qemu.runtime import DIRECTORY
from quorate.guests.qemu.tpm import tpm_options
from quorate.guests.qemu.volume_access import AccessOf, default_cache, fallback_aio, plain_file
from quorate.guests.startup import is_true
from quorate.schema.properties import properties

PROGRAM: Final = "/usr/bin/qemu-system-x86_64"
EVENT_SOCKET: Final = "/var/run/qmeventd.sock"
MIN_MEMORY: Final = 16
LOCKING_OFF: Final = "file.locking=off"

_V2: Final = "+popcnt;+pni;+sse4.1;+sse4.2;+ssse3"
_V3: Final = f"+aes;{_V2};+avx;+avx2;+bmi1;+bmi2;+f16c;+fma;+abm;+movbe;+xsave"
CPU_MODELS: Final = {
    "x86-64-v2": ("qemu64", _V2),
    "x86-64-v2-AES": ("qemu64", f"+aes;{_V2}"),
    "x86-64-v3": ("qemu64", _V3),
    "x86-64-v4": ("qemu64", f"{_V3};+avx512f;+avx512bw;+avx512cd;+avx512dq;+avx512vl"),
}
"""Levels of the x86-64 ABI, which QEMU has no names for."""
DISPLAYS: Final = {
    "std": "VGA",
    "cirrus": "cirrus-vga",
    "vmware": "vmware-svga",
    "virtio": "virtio-vga",
}

_UNSUPPORTED: Final = re.compile(
    r"(hostpci|numa|parallel|usb|virtiofs)\d+|affinity|amd-sev|audio0|hookscript|hotplug|hugepages"
    r"|intel-tdx|ivshmem|numa|rng0|startdate|watchdog"
)


class CommandLineError(ValueError):
    """The configuration cannot be run; the text names the option and says why."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Machine:
    """What the command line needs to know of the node.

    ``path_of``: the path of a volume ID; ``machine``, ``cpu``: as the source of a migration runs it;
    ``supports_io_uring``: whether io_uring is a safe default for a volume ID; ``is_padded``: whether a
    storage has rounded up the size of an EFI disk.
    """

    kvm: bool
    processors: int
    path_of: Callable[[str], str]
    vhost: bool = False
    aio: str = "io_uring"
    machine: str | None = None
    cpu: str | None = None
    supports_io_uring: Callable[[str], bool] = lambda _volume: True
    access_of: AccessOf = plain_file
    is_padded: Callable[[str], bool] = lambda _volume: False


def command_line(
    vmid: int, conf: Mapping[str, str], host: Machine, *, incoming: str | None = None
) -> list[str]:
    """The words of the command. ``incoming``: where a migration comes in, ``defer`` or ``unix:PATH``; the
    guest then waits. Raises CommandLineError."""
    try:
        return [PROGRAM, *_words(vmid, conf, host), *(["-incoming", incoming, "-S"] if incoming else [])]
    except CommandLineError:
        raise
    except ValueError as err:
        raise CommandLineError(str(err)) from err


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


def memory_of(conf: Mapping[str, str]) -> int:
    """MiB. Raises CommandLineError."""
    text = default_value(conf.get("memory", str(DEFAULT_MEMORY // MIB)), "current")
    if not text.isdecimal() or int(text) < MIN_MEMORY:
        raise CommandLineError(f"'memory': '{text}' is no number of MiB from {MIN_MEMORY} up")
    return int(text)


def without_effect(conf: Mapping[str, str]) -> list[str]:
    """What a configuration asks for and this program does not do: the guest runs without it."""
    found = [key for key in sorted(conf) if _UNSUPPORTED.fullmatch(key) and conf[key] != "0"]
    for number, nic in nics(conf):
        found += [f"{key} of net{number}" for key in ("firewall", "rate") if nic.options.get(key, "0") != "0"]
    return found


def _words(vmid: int, conf: Mapping[str, str], host: Machine) -> Iterator[str]:
    kvm = uses_kvm(conf, available=host.kvm)
    display = default_value(conf.get("vga", "std"), "type")
    headless = display == "none" or display.startswith("serial")
    machine = re.sub(r"\+pve\d+$", "", default_value(host.machine or conf.get("machine", "pc"), "type"))
    newer = "q35" in machine
    file = f"{DIRECTORY}/{vmid}"
    yield from ("-name", f"{conf.get('name', f'vm{vmid}')},debug-threads=on", "-no-shutdown")
    yield from _socket("qmp", f"{file}.qmp", device="")
    yield from ("-mon", "chardev=qmp,mode=control")
    yield from ("-chardev", f"socket,id=qmp-event,path={EVENT_SOCKET},reconnect=5")
    yield from ("-mon", "chardev=qmp-event,mode=control")
    yield from ("-pidfile", f"{file}.pid", "-daemonize")
    if "smbios1" in conf:
        yield from ("-smbios", f"type=1,{_smbios(conf['smbios1'])}")
    yield from firmware_options(conf, host.path_of, host.access_of, host.is_padded)
    yield from ("-smp", _processors(conf, host))
    yield "-nodefaults"
    yield from ("-boot", "menu=on,strict=on,reboot-timeout=1000")
    yield from ("-nographic",) if headless else ("-vnc", f"unix:{file}.vnc,password=on")
    yield from ("-cpu", _cpu(conf, host, kvm=kvm))
    yield from ("-m", str(memory_of(conf)))
    if is_true(conf.get("localtime")) or ("localtime" not in conf and conf.get("ostype", "").startswith("w")):
        yield from ("-rtc", "base=localtime")
    if is_true(conf.get("freeze")):
        yield "-S"
    yield from _bridges(conf, newer=newer)
    if (generation := conf.get("vmgenid", "0")) != "0":
        yield from ("-device", f"vmgenid,guid={'auto' if generation == '1' else generation}")
    if is_true(conf.get("tablet", "1")) and not headless:
        bus = "ehci" if newer else "uhci"
        yield from ("-device", f"usb-tablet,id=tablet,bus={bus}.0,port=1")
    yield from _display(display, newer=newer)
    yield from _ports(conf, file)
    yield from tpm_options(vmid, conf)
    if conf.get("balloon") != "0":
        yield from ("-device", "virtio-balloon-pci,id=balloon0,bus=pci.0,addr=0x3,free-page-reporting=on")
    order = boot_order(conf)
    disks = _with_safe_aio(conf, host)
    yield from drive_options(disks, host.path_of, order, aio=host.aio, access_of=host.access_of)
    yield from nic_options(vmid, conf, order, vhost=host.vhost)
    yield from ("-machine", f"type={machine},accel={'kvm' if kvm else 'tcg'}{_acpi(conf)}")
    yield from shlex.split(conf.get("args", ""))


def _with_safe_aio(conf: Mapping[str, str], host: Machine) -> Mapping[str, str]:
    """Default to another AIO mode on volumes for which io_uring is not safe."""
    changed = dict(conf)
    for key, drive in drives(conf):
        if drive.volume and "aio" not in drive.options and not host.supports_io_uring(drive.volume):
            access = host.access_of(drive.volume)
            cache = None if drive.is_cdrom else drive.options.get("cache", default_cache(access, None))
            changed[key] = drive.with_options(aio=fallback_aio(access, cache)).to_text()
    return changed


def _processors(conf: Mapping[str, str], host: Machine) -> str:
    sockets, cores = (_count(conf, key, 1) for key in ("sockets", "cores"))
    started = _count(conf, "vcpus", sockets * cores)
    if started > sockets * cores:
        raise CommandLineError(f"'vcpus': the VM has {sockets * cores} processors, not {started}")
    if sockets * cores > host.processors:
        raise CommandLineError(f"MAX {host.processors} vcpus allowed per VM on this node")
    return f"{started},sockets={sockets},cores={cores},maxcpus={sockets * cores}"


def _cpu(conf: Mapping[str, str], host: Machine, *, kvm: bool) -> str:
    if host.cpu is not None:
        return host.cpu
    options = properties(conf.get("cpu", ""), "cputype")
    model = options.get("cputype") or ("kvm64" if kvm else "qemu64")
    if model == "host" and not kvm:
        model = "max"  # all that the emulation can do
    model, level = CPU_MODELS.get(model, (model, ""))
    flags = [flag for flag in f"{level};{options.get('flags', '')}".split(";") if flag]
    if kvm:
        flags += ["enforce", "+kvm_pv_eoi", "+kvm_pv_unhalt"]
    return ",".join([model, *flags])


def _bridges(conf: Mapping[str, str], *, newer: bool) -> Iterator[str]:
    """Buses below which all other devices stand, with the same names on both machine types."""
    if newer:
        yield from ("-global", "ICH9-LPC.disable_s3=1", "-global", "ICH9-LPC.disable_s4=1")
        yield from ("-device", "ich9-usb-ehci1,id=ehci,bus=pcie.0,addr=0x1d.0x7")
        yield from ("-device", "i82801b11-bridge,id=pcidmi,bus=pcie.0,addr=0x1e.0x0")
        yield from ("-device", "pci-bridge,id=pci.0,bus=pcidmi,addr=0x1.0x0,chassis_nr=1")
    else:
        yield from ("-global", "PIIX4_PM.disable_s3=1", "-global", "PIIX4_PM.disable_s4=1")
    first = 2 if newer else 1
    yield from ("-device", f"pci-bridge,id=pci.1,chassis_nr={first},bus=pci.0,addr=0x1e")
    yield from ("-device", f"pci-bridge,id=pci.2,chassis_nr={first + 1},bus=pci.0,addr=0x1f")
    if conf.get("scsihw") == "virtio-scsi-single":
        yield from ("-device", f"pci-bridge,id=pci.3,chassis_nr={first + 2},bus=pci.0,addr=0x5")
    if not newer:
        yield from ("-device", "piix3-usb-uhci,id=uhci,bus=pci.0,addr=0x1.0x2")


def _display(display: str, *, newer: bool) -> Iterator[str]:
    if display in DISPLAYS:
        place = "bus=pcie.0,addr=0x1" if newer else "bus=pci.0,addr=0x2"
        yield from ("-device", f"{DISPLAYS[display]},id=vga,{place}")
    elif display == "none" or re.fullmatch(r"serial[0-3]", display):
        yield from ("-vga", "none")
    else:
        known = ", ".join([*DISPLAYS, "serial0", "none"])
        raise CommandLineError(f"'vga': display '{display}' is not supported, use one of: {known}")


def _ports(conf: Mapping[str, str], file: str) -> Iterator[str]:
    for number in range(4):
        kind = conf.get(f"serial{number}")
        if kind == "socket":
            yield from _socket(f"serial{number}", f"{file}.serial{number}", device="isa-serial")
        elif kind is not None:
            yield from ("-chardev", f"serial,id=serial{number},path={kind}")
            yield from ("-device", f"isa-serial,chardev=serial{number}")
    if agent_enabled(conf):
        yield from ("-chardev", f"socket,path={file}.qga,server=on,wait=off,id=qga0")
        yield from ("-device", "virtio-serial,id=qga0,bus=pci.0,addr=0x8")
        yield from ("-device", "virtserialport,chardev=qga0,name=org.qemu.guest_agent.0")


def agent_enabled(conf: Mapping[str, str]) -> bool:
    """Whether the VM has a channel for the guest agent."""
    return is_true(default_value(conf.get("agent", "0"), "enabled"))


def _socket(name: str, path: str, *, device: str) -> Iterator[str]:
    yield from ("-chardev", f"socket,id={name},path={path},server=on,wait=off")
    if device:
        yield from ("-device", f"{device},chardev={name}")


def _acpi(conf: Mapping[str, str]) -> str:
    return "" if is_true(conf.get("acpi", "1")) else ",acpi=off"


def _smbios(text: str) -> str:
    """Only its UUID: other fields may be encoded, and are shown to the guest alone."""
    uuid = properties(text, "").get("uuid")
    return f"uuid={uuid}" if uuid else ""


def _count(conf: Mapping[str, str], key: str, default: int) -> int:
    text = conf.get(key, str(default))
    if not text.isdecimal() or not 1 <= int(text) <= 1024:
        raise CommandLineError(f"'{key}': '{text}' is no number from 1 to 1024")
    return int(text)
