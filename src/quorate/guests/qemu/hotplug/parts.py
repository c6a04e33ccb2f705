"""A VM's hardware as the parts that QEMU adds and removes one at a time, and how they relate. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from enum import Enum
from typing import Final

from quorate.base.dataclass import dataclass

BOOT_INDEX: Final = "bootindex"
NO_BOOT: Final = -1
PLUGGABLE: Final = re.compile(r"(net|scsi|virtio|scsihw|virtioscsi|usb|dimm|cpu)\d+|tablet|xhci")
"""IDs of the devices that may come and go.

Not PCI bridges: ACPI numbers them once at the start, so a migration's target would number them differently.
"""


class Kind(Enum):
    """QEMU has a namespace of IDs, and a pair of commands, for each."""

    DEVICE = "device"
    DRIVE = "drive"
    NETDEV = "netdev"
    OBJECT = "object"
    CHARDEV = "chardev"


Name = tuple[Kind, str]

_REFERENCES: Final = {
    "drive": Kind.DRIVE,
    "netdev": Kind.NETDEV,
    "iothread": Kind.OBJECT,
    "memdev": Kind.OBJECT,
    "chardev": Kind.CHARDEV,
}
"""Device properties that name a backend."""


@dataclass(frozen=True, slots=True)
class Part:
    """A device or backend. ``arguments``: those of the monitor command that adds it."""

    kind: Kind
    id: str
    arguments: Mapping[str, object]

    @property
    def name(self) -> Name:
        return self.kind, self.id

    @property
    def driver(self) -> str:
        return str(self.arguments.get("driver", ""))

    @property
    def parent(self) -> str:
        """The ID of the controller that the device is attached to."""
        return str(self.arguments.get("bus", "")).removesuffix(".0")

    @property
    def needs_guest(self) -> bool:
        """Whether the guest has to release the device; SCSI and USB devices are simply pulled."""
        return not self.driver.startswith(("scsi-", "usb-"))

    def without(self, names: Collection[str]) -> dict[str, object]:
        """Return the arguments other than ``names``."""
        return {name: value for name, value in self.arguments.items() if name not in names}


@dataclass(frozen=True, slots=True)
class Hardware:
    """``parts``: controllers come before their devices; ``fixed``: the rest of the command line; ``unused``:
    the settings that have no effect, as ``wwn of scsi1``."""

    parts: tuple[Part, ...]
    fixed: tuple[str, ...] = ()
    unused: tuple[str, ...] = ()
    kvm: bool = True

    def find(self, kind: Kind, part_id: str) -> Part | None:
        return next((part for part in self.parts if part.name == (kind, part_id)), None)

    def lacking_in(self, other: Hardware) -> tuple[Part, ...]:
        """Return the parts for which ``other`` has none of the same name."""
        names = {part.name for part in other.parts}
        return tuple(part for part in self.parts if part.name not in names)

    def changed_in(self, other: Hardware) -> tuple[Part, ...]:
        """Return the parts that ``other`` has too, but with a difference other than the boot index."""
        theirs = {part.name: part.without([BOOT_INDEX]) for part in other.parts}
        return tuple(
            part
            for part in self.parts
            if part.name in theirs and theirs[part.name] != part.without([BOOT_INDEX])
        )

    def with_backends(self, device: Part) -> tuple[Part, ...]:
        """Return the backends that a device refers to, followed by the device."""
        names = {(kind, device.arguments.get(name)) for name, kind in _REFERENCES.items()}
        return (*(part for part in self.parts if part.name in names), device)

    def boot_indices(self) -> dict[str, int]:
        """Return the boot index of each device that has one."""
        found = {part.id: part.arguments.get(BOOT_INDEX) for part in devices(self.parts)}
        return {device: int(str(index)) for device, index in found.items() if index is not None}


def devices(parts: Iterable[Part]) -> list[Part]:
    return [part for part in parts if part.kind is Kind.DEVICE]


def backends(parts: Iterable[Part]) -> list[Part]:
    return [part for part in parts if part.kind is not Kind.DEVICE]


def roots(parts: Collection[Part]) -> list[Part]:
    """Return the devices whose removal takes all other devices among ``parts`` with it."""
    ids = {part.id for part in devices(parts)}
    return [part for part in devices(parts) if part.parent not in ids]


def is_named_in(args: str, part_id: str) -> bool:
    """Return whether the VM's ``args`` option defines something with this ID."""
    return re.search(rf"""\bid(=|"\s*:\s*"){re.escape(part_id)}(?![\w.-])""", args) is not None
