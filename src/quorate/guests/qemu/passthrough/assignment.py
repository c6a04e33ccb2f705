"""The devices of the node that were chosen for a VM's ``hostpciN``, ``usbN`` and ``virtiofsN``. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import field

from quorate.base.dataclass import dataclass
from quorate.guests.qemu.passthrough.syntax import HostPci


@dataclass(frozen=True, slots=True, kw_only=True)
class PciTarget:
    """``functions``: full addresses; for a mediated device, that of its parent. ``mdev``: its UUID.

    ``exclusive``: the members of the functions' IOMMU groups, which no other VM can have meanwhile.
    """

    functions: tuple[str, ...]
    exclusive: tuple[str, ...] = ()
    mdev: str | None = None
    can_migrate_live: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class UsbTarget:
    """QEMU finds the device by its ``port`` if there is one, else by its ``id``. Neither: SPICE."""

    id: str | None = None
    port: str | None = None


@dataclass(frozen=True, slots=True)
class Assignment:
    """By option key."""

    pci: Mapping[str, PciTarget] = field(default_factory=dict)
    usb: Mapping[str, UsbTarget] = field(default_factory=dict)
    directories: Mapping[str, str] = field(default_factory=dict)


def mdev_uuid(vmid: int, key: str) -> str:
    """Return the UUID of the mediated device for ``hostpciN``. vGPU tools read the VMID from it."""
    return f"{int(key.removeprefix('hostpci')):08}-0000-0000-0000-{vmid:012}"


def unchecked_target(vmid: int, key: str, option: HostPci, addresses: Iterable[str]) -> PciTarget:
    """Return a target to show a command line without the hardware; "all functions" is then function 0."""
    functions = tuple(address if "." in address else f"{address}.0" for address in addresses)
    return PciTarget(functions=functions, mdev=mdev_uuid(vmid, key) if option.mdev else None)
