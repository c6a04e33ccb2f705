"""Lists the node's PCI devices, their IOMMU groups and their mediated device types from sysfs."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.base.settings import Settings
from quorate.node.sysfs import DeviceError, link_name, read_attribute

DEVICES: Final = "/sys/bus/pci/devices"
NAMES: Final = "/usr/share/misc/pci.ids"
"""From the package pci.ids."""
_BRIDGE_CLASS: Final = "0604"


@dataclass(frozen=True, slots=True, kw_only=True)
class PciDevice:
    """One function. IDs are ``vvvv:dddd``; ``device_class`` has six hexadecimal digits."""

    address: str
    path: Path
    id: str
    subsystem_id: str
    device_class: str
    iommu_group: int | None
    driver: str | None

    @property
    def is_bridge(self) -> bool:
        return self.device_class.startswith(_BRIDGE_CLASS)

    @property
    def mdev_directory(self) -> Path:
        return self.path / "mdev_supported_types"


@dataclass(frozen=True, slots=True, kw_only=True)
class MdevType:
    """``available``: how many more instances can be created."""

    type: str
    name: str
    description: str
    available: int


def list_devices(settings: Settings) -> list[PciDevice]:
    return [_read(path) for path in sorted(settings.at(DEVICES).glob("*"))]


def find_functions(settings: Settings, addresses: Iterable[str]) -> list[PciDevice]:
    """Return the devices at full addresses; one without a function means all. Raises DeviceError."""
    found: dict[str, PciDevice] = {}
    for address in addresses:
        paths = sorted(settings.at(DEVICES).glob(address if "." in address else f"{address}.[0-7]"))
        if not paths:
            raise DeviceError(f"PCI device {address} does not exist")
        found |= {path.name: _read(path) for path in paths}
    return list(found.values())


def group_members(device: PciDevice) -> list[PciDevice]:
    """Return the devices that the IOMMU cannot isolate from this one, including itself but not bridges."""
    members = map(_read, sorted((device.path / "iommu_group/devices").glob("*:*:*.*")))
    return [member for member in members if not member.is_bridge]


def mdev_types(device: PciDevice) -> dict[str, MdevType]:
    types = {}
    for path in sorted(device.mdev_directory.glob("*")):
        available = read_attribute(path / "available_instances")
        types[path.name] = MdevType(
            type=path.name,
            name=read_attribute(path / "name"),
            description=read_attribute(path / "description"),
            available=int(available) if available.isdecimal() else 0,
        )
    return types


def read_names(settings: Settings, vendors: Collection[str]) -> dict[str, str]:
    """Return the names for these vendor IDs, keyed by ``V``, ``V:D`` and ``V:D:SUBV:SUBD``."""
    names: dict[str, str] = {}
    vendor = device = ""
    for line in read_attribute(settings.at(NAMES)).splitlines():
        ids, _, name = line.strip().partition("  ")
        if line.startswith("#") or not name:
            continue
        if not line.startswith("\t"):
            key = vendor = ids
        elif not line.startswith("\t\t"):
            key = device = f"{vendor}:{ids}"
        else:
            key = f"{device}:{ids.replace(' ', ':')}"
        if vendor in vendors:
            names[key] = name
    return names


def _read(path: Path) -> PciDevice:
    def number(name: str) -> str:
        return read_attribute(path / name).removeprefix("0x")

    group = link_name(path / "iommu_group")
    return PciDevice(
        address=path.name,
        path=path.resolve(),
        id=f"{number('vendor')}:{number('device')}",
        subsystem_id=f"{number('subsystem_vendor')}:{number('subsystem_device')}",
        device_class=number("class"),
        iommu_group=int(group) if group and group.isdecimal() else None,
        driver=link_name(path / "driver"),
    )
