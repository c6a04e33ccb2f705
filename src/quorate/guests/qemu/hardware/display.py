"""The display adapter, its VNC server, clipboard, tablet and sound card. Pure.

There is no SPICE server. A guest gets the devices that it would have with one, and sees no client attached.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final

from quorate.config.guest import is_true
from quorate.guests.core.config.sizing import MIB
from quorate.guests.qemu.disks.volume_access import escaped
from quorate.guests.qemu.hardware.context import CommandLineError, Vm
from quorate.guests.qemu.hardware.items import Chardev, Device, Item, MachineProperty, Option, Properties
from quorate.guests.qemu.hardware.pci import address
from quorate.guests.qemu.hardware.values import number_in
from quorate.schema.properties import properties

DISPLAYS: Final = {
    "std": "VGA",
    "cirrus": "cirrus-vga",
    "vmware": "vmware-svga",
    "virtio": "virtio-vga",
    "virtio-gl": "virtio-vga-gl",
    **dict.fromkeys(("qxl", "qxl2", "qxl3", "qxl4"), "qxl-vga"),
}
SOUND_CARDS: Final = ("ich9-intel-hda", "intel-hda", "AC97")
NO_SPICE: Final = "SPICE is not supported"
_HEADLESS: Final = re.compile(r"none|serial[0-3]")
_CIRRUS_MEMORY: Final = (4, 8, 16)


def display(vm: Vm) -> Iterator[Item]:
    """Yield the display, the devices that go with it, and the sound card."""
    options = vm.options("vga", "type")
    kind = display_type(vm)
    if kind in DISPLAYS:
        try:
            size = _video_memory(kind, options)
        except ValueError as err:
            raise CommandLineError(f"'vga': {err}") from err
        yield Option("-vnc", f"unix:{vm.runtime_file('vnc')},password=on")
        if "keyboard" in vm.conf:
            yield Option("-k", escaped(vm.conf["keyboard"]))
        yield from _adapters(vm, kind, size)
        yield from _agent_ports(vm, kind, clipboard=options.get("clipboard") == "vnc")
    elif _HEADLESS.fullmatch(kind):
        yield Option("-nographic")
        yield Option("-vga", "none")
        if not vm.ovmf:
            yield MachineProperty("smm", False)
    else:
        raise CommandLineError(f"'vga': {_unknown(kind)}")
    if vm.flag("tablet", default=not kind.startswith(("qxl", "serial"))):
        yield Device("usb-tablet", {"id": "tablet", "bus": "ehci.0" if vm.q35 else "uhci.0", "port": "1"})
    yield from _sound_card(vm)


def display_type(vm: Vm) -> str:
    """Return the type of ``vga``, or its default."""
    if "vga" not in vm.conf and has_primary_gpu(vm):
        return "none"
    return vm.options("vga", "type").get("type") or ("cirrus" if vm.windows == 5 else "std")


def has_primary_gpu(vm: Vm) -> bool:
    """Return whether a PCI device of the node is the guest's graphics card."""
    return any(
        is_true(properties(text, "host").get("x-vga"))
        for key, text in vm.usage.conf.untracked.items()
        if key.startswith("hostpci")
    )


def check_display(options: Mapping[str, str]) -> None:
    """Raise ValueError if no VM could start with these sub-keys of ``vga``."""
    kind = options.get("type") or "std"
    if kind not in DISPLAYS and not _HEADLESS.fullmatch(kind):
        raise ValueError(_unknown(kind))
    _video_memory(kind, options)


def _unknown(kind: str) -> str:
    return f"display '{kind}' is not supported, use one of: {', '.join([*DISPLAYS, 'serial0', 'none'])}"


def _video_memory(kind: str, options: Mapping[str, str]) -> int | None:
    if "memory" not in options:
        return None
    size = number_in("memory", options["memory"], 4, 512)
    if kind == "cirrus" and size not in _CIRRUS_MEMORY:
        raise ValueError(f"a cirrus display has 4, 8 or 16 MiB of memory, not {size}")
    return size


def _adapters(vm: Vm, kind: str, size: int | None) -> Iterator[Item]:
    if kind.startswith("qxl"):
        yield from _qxl(vm, int(kind.removeprefix("qxl") or 1), size)
        return
    if kind == "virtio-gl":
        yield Option("-display", "egl-headless,gl=core")
    sizes = {"max_hostmem": size and size * MIB} if kind.startswith("virtio") else {"vgamem_mb": size}
    # With EDID, Windows on SeaBIOS offers fewer resolutions.
    edid = False if kind == "std" and vm.windows and not vm.ovmf else None
    yield Device(DISPLAYS[kind], {"id": "vga", **sizes, "edid": edid, **address(vm, "vga")})


def _qxl(vm: Vm, monitors: int, size: int | None) -> Iterator[Item]:
    """Windows needs an adapter for each monitor; Linux drives several with one that has more memory."""
    sizes: Properties = {"vgamem_mb": size, "ram_size_mb": 4 * size, "vram_size_mb": 2 * size} if size else {}
    outputs = 4 if vm.version >= (4, 1) and vm.ostype in (None, "l24", "l26", "other") else None
    yield Device("qxl-vga", {"id": "vga", **sizes, "max_outputs": outputs, **address(vm, "vga")})
    if monitors > 1:
        vm.ignore("vga", "further monitors", f"VNC shows only the first, and {NO_SPICE}")
    if vm.windows:
        sizes = sizes or {"ram_size": 64 * MIB, "vram_size": 32 * MIB}
        for name in (f"vga{number}" for number in range(1, monitors)):
            yield Device("qxl", {"id": name, **sizes, **address(vm, name)})
    elif monitors > 1:
        yield Option("-global", f"qxl-vga.ram_size={128 * MIB}")
        yield Option("-global", f"qxl-vga.vram_size={64 * MIB}")


def _agent_ports(vm: Vm, kind: str, *, clipboard: bool) -> Iterator[Item]:
    """Yield the ports of the SPICE agent, which also serves the VNC clipboard."""
    is_spice = kind.startswith(("qxl", "virtio"))
    if not (is_spice or clipboard):
        return
    if kind.startswith("qxl"):
        vm.ignore("vga", "SPICE console", f"{NO_SPICE}; VNC shows the display")
    yield Device("virtio-serial", {"id": "spice", **address(vm, "spice")})
    if clipboard:
        yield Chardev("qemu-vdagent", {"id": "vdagent", "name": "vdagent", "clipboard": True})
    else:
        yield Chardev("null", {"id": "vdagent"})
    yield Device("virtserialport", {"bus": "spice.0", "chardev": "vdagent", "name": "com.redhat.spice.0"})
    if is_spice and "spice_enhancements" in vm.conf:
        enhancements = vm.options("spice_enhancements")
        if enhancements.get("videostreaming", "off") != "off":
            vm.ignore("spice_enhancements", "videostreaming", NO_SPICE)
        if is_true(enhancements.get("foldersharing")):
            vm.ignore("spice_enhancements", "foldersharing", NO_SPICE)
            port = {"bus": "spice.0", "chardev": "foldershare", "name": "org.spice-space.webdav.0"}
            yield Chardev("null", {"id": "foldershare"})
            yield Device("virtserialport", port)


def _sound_card(vm: Vm) -> Iterator[Item]:
    if "audio0" not in vm.conf:
        return
    options = vm.options("audio0")
    card, backend = options.get("device", ""), "none-backend0"
    if card not in SOUND_CARDS:
        raise CommandLineError(f"'audio0': device must be one of {', '.join(SOUND_CARDS)}, not '{card}'")
    if options.get("driver", "spice") != "none":
        vm.ignore("audio0", "driver", f"{NO_SPICE}; the guest has the card, but its sound goes nowhere")
    yield Option("-audiodev", f"none,id={backend}")
    if card == "AC97":
        yield Device(card, {"id": "audiodev0", **address(vm, "audio0"), "audiodev": backend})
        return
    yield Device(card, {"id": "audiodev0", **address(vm, "audio0")})
    for number, codec in enumerate(("hda-micro", "hda-duplex")):
        place: Properties = {"bus": "audiodev0.0", "cad": number}
        yield Device(codec, {"id": f"audiodev0-codec{number}", **place, "audiodev": backend})
