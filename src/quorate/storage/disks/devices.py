"""The node's block devices as ``lsblk`` reports them, from sysfs and udev's database."""

from __future__ import annotations

import json
import os
import re
import stat
from collections.abc import Iterator, Mapping
from dataclasses import field
from pathlib import Path
from typing import Any, Final

from quorate.base.dataclass import dataclass
from quorate.storage.names import StorageError
from quorate.storage.tools import run_tool

LIST_TIMEOUT: Final = 20.0
"""Seconds; the API's proxy gives up after 30."""

_COLUMNS: Final = (
    "NAME,KNAME,PATH,MAJ:MIN,TYPE,SIZE,RO,ROTA,TRAN,VENDOR,MODEL,SERIAL,WWN,FSTYPE,LABEL,UUID,PTTYPE,PARTTYPE,"
    "MOUNTPOINTS"
)
_GUEST_DEVICE: Final = re.compile(r"(?:zd|rbd|nbd)\d+(?:p\d+)?")
_GUEST_LV: Final = re.compile(r".*[^-]-(?:snap_|del--)?(?:vm|base)--\d+--.*")
"""The device-mapper name: group and volume, joined by a hyphen, with their own hyphens doubled."""
_MEMORY: Final = re.compile(r"z?ram\d+")


@dataclass(eq=False, slots=True, kw_only=True)
class Device:
    """A disk, partition or virtual device. Unknown texts are empty.

    ``name``: the device-mapper name, if it has one. ``number``: ``MAJOR:MINOR``. ``kind``: lsblk's TYPE.
    ``children``: its partitions and the devices that are stacked on it.
    """

    name: str
    kernel_name: str
    path: str
    number: str
    kind: str
    size: int
    read_only: bool = False
    rotational: bool = False
    transport: str = ""
    vendor: str = ""
    model: str = ""
    serial: str = ""
    wwn: str = ""
    signature: str = ""
    label: str = ""
    uuid: str = ""
    table: str = ""
    partition_type: str = ""
    mountpoints: tuple[str, ...] = ()
    children: list[Device] = field(default_factory=list, repr=False)
    parents: list[Device] = field(default_factory=list, repr=False)

    @property
    def partitions(self) -> list[Device]:
        return [child for child in self.children if child.kind == "part"]

    @property
    def holders(self) -> list[Device]:
        return [child for child in self.children if child.kind != "part"]

    @property
    def is_guest_volume(self) -> bool:
        """Whether it is a zvol, a mapped image or a guest's logical volume, or is part of one."""
        return any(
            _GUEST_DEVICE.fullmatch(device.kernel_name)
            or (device.kind == "lvm" and _GUEST_LV.fullmatch(device.name))
            for device in (self, *self.ancestors())
        )

    @property
    def is_disk(self) -> bool:
        """Whether it is one of the node's own whole disks."""
        virtual = self.is_guest_volume or _MEMORY.fullmatch(self.kernel_name)
        return self.kind in ("disk", "mpath") and self.size > 0 and not virtual

    def ancestors(self) -> Iterator[Device]:
        for parent in self.parents:
            yield parent
            yield from parent.ancestors()

    def descendants(self) -> Iterator[Device]:
        for child in self.children:
            yield child
            yield from child.descendants()


def read_devices() -> dict[str, Device]:
    """Return all block devices by their number."""
    argv = ["lsblk", "--json", "--bytes", "--output", _COLUMNS]
    return parse_devices(run_tool(argv, "unable to list the disks", timeout=LIST_TIMEOUT).stdout)


def parse_devices(text: str) -> dict[str, Device]:
    """Parse lsblk's tree, which repeats a device below each of its parents."""
    devices: dict[str, Device] = {}

    def add(row: Mapping[str, Any], parent: Device | None) -> None:
        device = devices.setdefault(row["maj:min"], _device(row))
        if parent is not None and parent not in device.parents:
            device.parents.append(parent)
            parent.children.append(device)
        for child in row.get("children", ()):
            add(child, device)

    try:
        for row in json.loads(text)["blockdevices"] if text.strip() else ():
            add(row, None)
    except (ValueError, KeyError, TypeError) as err:
        raise StorageError(f"unable to list the disks: invalid output of 'lsblk': {text[:60]!r}") from err
    return devices


def device_number(path: str | Path) -> str | None:
    """Return ``MAJOR:MINOR`` of a block device or a link to one; None for anything else."""
    try:
        status = Path(path).stat()
    except (OSError, ValueError):
        return None
    if not stat.S_ISBLK(status.st_mode):
        return None
    return f"{os.major(status.st_rdev)}:{os.minor(status.st_rdev)}"


def find_device(path: str, devices: Mapping[str, Device] | None = None) -> Device:
    """Return the device at a path, which may be a link such as those in /dev/disk/by-id."""
    number = device_number(path) if path.startswith("/dev/") else None
    if number is None:
        raise StorageError(f"'{path}' is not a block device of this node: 'lsblk --paths' lists them")
    device = (read_devices() if devices is None else devices).get(number)
    if device is None or not device.size:
        raise StorageError(f"device '{path}' has no medium")
    return device


def _device(row: Mapping[str, Any]) -> Device:
    def text(key: str) -> str:
        return str(row.get(key) or "").strip()

    return Device(
        name=row["name"],
        kernel_name=row["kname"],
        path=row["path"],
        number=row["maj:min"],
        kind=text("type"),
        size=int(row["size"] or 0),
        read_only=bool(row.get("ro")),
        rotational=bool(row.get("rota")),
        transport=text("tran"),
        vendor=text("vendor"),
        model=text("model"),
        serial=text("serial"),
        wwn=text("wwn"),
        signature=text("fstype"),
        label=text("label"),
        uuid=text("uuid"),
        table=text("pttype"),
        partition_type=text("parttype").lower(),
        mountpoints=tuple(filter(None, row.get("mountpoints") or ())),
    )
