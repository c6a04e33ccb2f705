"""The chipset: PCI bridges, root ports, USB controllers, power states and IOMMU. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final

from quorate.config.guest import is_true
from quorate.guests.qemu.hardware.context import CommandLineError, Layout, Vm
from quorate.guests.qemu.hardware.items import Device, Item, MachineProperty, Option, Properties
from quorate.guests.qemu.hardware.machine_type import creation_version, parse_machine
from quorate.guests.qemu.hardware.pci import address, root_port
from quorate.schema.properties import properties

_FIXED_ROOT_PORTS: Final = 4
_ROOT_PORTS: Final = 16
_VIRTIO_AW_BITS: Final = (9, 0)
"""The first QEMU whose virtio-iommu has that property."""


def chipset(vm: Vm, buses: Collection[str]) -> Iterator[Item]:
    """Yield what must precede all other devices. ``buses``: those that the other devices are on."""
    if not vm.flag("acpi", default=True):
        yield MachineProperty("acpi", False)
    yield from _power_states(vm)
    if vm.machine.viommu == "intel":
        yield MachineProperty("kernel-irqchip", "split")
        yield Device("intel-iommu", {"intremap": True, "caching-mode": True, "aw-bits": vm.machine.aw_bits})
    if not vm.q35:
        yield from _nested_bridges(vm, buses, first_chassis=1)
        yield Device("piix3-usb-uhci", {"id": "uhci", "bus": "pci.0", "addr": "0x1.0x2"})
        if "ehci.0" in buses:
            yield from usb2_controller(vm)
    elif vm.layout is Layout.STANDARD:
        yield from _q35(vm, buses)
    else:
        yield from _legacy_q35(vm, buses)
    if "pci.4" in buses:
        chassis = 5 if vm.q35 and vm.layout is not Layout.STANDARD else 4
        yield Device("pci-bridge", {"id": "pci.4", "chassis_nr": chassis, **address(vm, "pci.4")})


def virtio_iommu(vm: Vm) -> Iterator[Item]:
    """Yield the device that must follow all others."""
    if vm.machine.viommu != "virtio":
        return
    if vm.machine.aw_bits is not None and vm.node.qemu < _VIRTIO_AW_BITS:
        raise CommandLineError("'machine': aw-bits with viommu=virtio needs QEMU 9.0: remove aw-bits")
    yield Device("virtio-iommu-pci", {"aw-bits": vm.machine.aw_bits})


def usb2_controller(vm: Vm) -> Iterator[Device]:
    """Yield the EHCI with the bus ``ehci.0``, and its companions. q35 always has them."""
    return _ehci("ich9-usb-ehci1", "ehci", "pcie.0" if vm.q35 else "pci.0", 0x1D, first_uhci=1)


def _power_states(vm: Vm) -> Iterator[Item]:
    enabled_by_default = vm.version < (9, 2, 1) and vm.layout is Layout.STANDARD
    for state, enabled in (("s3", vm.machine.enable_s3), ("s4", vm.machine.enable_s4)):
        if not (enabled_by_default if enabled is None else enabled):
            yield Option("-global", f"{'ICH9-LPC' if vm.q35 else 'PIIX4_PM'}.disable_{state}=1")


def _nested_bridges(vm: Vm, buses: Collection[str], *, first_chassis: int) -> Iterator[Device]:
    slots = {"pci.1": "pci.1", "pci.2": "pci.2-igd" if _has_legacy_igd(vm) else "pci.2"}
    if "pci.3" in buses or vm.conf.get("scsihw") == "virtio-scsi-single":
        slots["pci.3"] = "pci.3"
    for chassis, (name, slot) in enumerate(slots.items(), first_chassis):
        yield Device("pci-bridge", {"id": name, "chassis_nr": chassis, **address(vm, slot)})


def _has_legacy_igd(vm: Vm) -> bool:
    """Intel's integrated GPU needs slot 1f of the root bus for its LPC bridge."""
    conf = vm.usage.conf.untracked
    return any(
        is_true(properties(conf[key], "host").get("legacy-igd")) for key in conf if key.startswith("hostpci")
    )


def _q35(vm: Vm, buses: Collection[str]) -> Iterator[Item]:
    """The firmware numbers the buses, so unused ports and bridges count for a guest's interface names."""
    if _predates_acpi_hotplug(vm):
        yield Option("-global", "ICH9-LPC.acpi-pci-hotplug-with-bridge-support=off")
    yield from usb2_controller(vm)
    yield from _ehci("ich9-usb-ehci2", "ehci-2", "pcie.0", 0x1A, first_uhci=4)
    yield Device("ich9-intel-hda", {"id": "audio0", "bus": "pcie.0", "addr": "0x1b.0x0"})
    for number in range(1, _FIXED_ROOT_PORTS + 1):
        yield _root_port(vm, number, 0x1C, number - 1)
    yield Device("i82801b11-bridge", {"id": "pcidmi", "bus": "pcie.0", "addr": "0x1e.0x0"})
    for number in range(4):
        slot = {"bus": "pcidmi", "addr": f"{hex(number + 1)}.0x0"}
        yield Device("pci-bridge", {"id": f"pci.{number}", **slot, "chassis_nr": number + 1})
    for first, slot_number in ((_FIXED_ROOT_PORTS + 1, 0x10), (_FIXED_ROOT_PORTS + 9, 0x11)):
        used = [n for n in range(first, min(first + 8, _ROOT_PORTS + 1)) if root_port(n) in buses]
        # A guest skips a slot that lacks function 0
        for number in sorted({first, *used}) if used else ():
            yield _root_port(vm, number, slot_number, number - first)


def _predates_acpi_hotplug(vm: Vm) -> bool:
    """QEMU 6.1 gave q35's slots ACPI names, by which Linux would rename the NICs of an older guest."""
    is_older = (creation_version(vm.conf) or (0,)) < (6, 1)
    return is_older and vm.ostype == "l26" and parse_machine(vm.conf.get("machine", "")).pinned is None


def _legacy_q35(vm: Vm, buses: Collection[str]) -> Iterator[Device]:
    if any(root_port(number) in buses for number in range(1, _ROOT_PORTS + 1)):
        raise CommandLineError(
            f"pcie=1 needs PCIe root ports, which the legacy layout of VM {vm.vmid} lacks: remove it, or run"
            f" 'qm set {vm.vmid} --layout standard' (this renames the guest's network interfaces)"
        )
    yield from usb2_controller(vm)
    yield Device("i82801b11-bridge", {"id": "pcidmi", "bus": "pcie.0", "addr": "0x1e.0x0"})
    yield Device("pci-bridge", {"id": "pci.0", "bus": "pcidmi", "addr": "0x1.0x0", "chassis_nr": 1})
    yield from _nested_bridges(vm, buses, first_chassis=2)


def _root_port(vm: Vm, number: int, slot: int, function: int) -> Device:
    place: Properties = {"bus": "pcie.0", "addr": f"{hex(slot)}.{hex(function)}", "multifunction": True}
    common: Properties = {"id": root_port(number), **place, "port": number, "chassis": number}
    if vm.version < (4, 0) and number <= _FIXED_ROOT_PORTS:
        return Device("ioh3420", common)
    return Device("pcie-root-port", {**common, "x-speed": "16", "x-width": "32"})


def _ehci(driver: str, name: str, bus: str, slot: int, *, first_uhci: int) -> Iterator[Device]:
    yield Device(driver, {"id": name, "bus": bus, "addr": f"{hex(slot)}.0x7", "multifunction": True})
    for function in range(3):
        number = first_uhci + function
        place: Properties = {"bus": bus, "addr": f"{hex(slot)}.{hex(function)}", "multifunction": True}
        companion: Properties = {"masterbus": f"{name}.0", "firstport": 2 * function}
        yield Device(f"ich9-usb-uhci{number}", {"id": f"uhci-{number}", **place, **companion})
