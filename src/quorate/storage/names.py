"""Parses volume IDs, ``STORAGE:NAME``, and the properties that a name encodes (guests 4.2). Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from quorate.base.dataclass import dataclass
from quorate.base.errors import QuorateError
from quorate.storage.archive_names import (
    EXTENSION,
    parse_archive_name,
    parse_server_name,
    parse_snapshot_name,
)

MAX_DISKS: Final = 1024
"""The limit on a guest's disk indexes on one storage."""
IMAGE_CACHE: Final = "/var/cache/pve-manager/images"
"""The catalogue's verified images; those for VMs are raw disks."""

_ID: Final = re.compile(r"([A-Za-z][A-Za-z0-9._-]*[A-Za-z0-9]):(.+)")
_OWNER: Final = re.compile(r"[1-9][0-9]{2,8}")
_DISK: Final = re.compile(r"(?!\.)[^/@\s\x00-\x1f\x7f]+\.(raw|qcow2|vmdk|subvol)")
_NUMBERED: Final = re.compile(r"(?:vm|base|subvol|basevol)-([0-9]+)-")
_FLAT: Final = r"(vm|base|subvol|basevol)-([1-9][0-9]{2,8})-[A-Za-z0-9_.+:-]{1,200}"
_FLAT_NAME: Final = re.compile(rf"(?:(?=base)({_FLAT})/)?({_FLAT})")
_LUN: Final = re.compile(r"[0-9]{1,10}\.[0-9]{1,10}\.[0-9]{1,20}\.[A-Za-z0-9][A-Za-z0-9_.:#+=@-]{0,250}")
LOST_COPY: Final = re.compile(r"[:/](?:vm|subvol)-(\d+)-lost-(\d{1,11})-[^/]+$")
"""Finds guest and time in the ID of a volume with writes that a failover left behind."""
POINT_COPY: Final = re.compile(r"[:/]vm-\d+-point-\d{1,11}-[^/]+$")
"""Matches the ID of a volume that is a standby's recovery point."""
TREE_IMAGE: Final = re.compile(r"[:/]vm-\d+-site-[^/]+$")
"""Matches the ID of the image in which a container's dataset or subvolume is sent to another site."""
_TREE: Final = re.compile(
    r"([^:]+:)(?:.*/)?(?:subvol|vm)-(\d+)-([^/]+)\.subvol|([^:]+:)(?:basevol-[^/]+/)?subvol-(\d+)-([^/]+)"
)
FILES: Final = {
    "iso": re.compile(r"[^/]+\.(?:iso|img)", re.IGNORECASE),
    "vztmpl": re.compile(r"[^/]+\.tar(?:\.(?:gz|xz|zst|bz2))?"),
    "snippets": re.compile(r"[^/]+"),
    "import": re.compile(
        r"(?:[^./][^/]*(?<!\.ova)/(?=[^/]+\.(?i:vmt?x|vmdk)\Z))?"  # the directory of a VMware VM
        r"[^/]+\.(?:(?P<format>ova|ovf|qcow2|raw|(?i:vmdk|vmt?x))|ova/[^/]+\.(?P<inner>qcow2|raw|vmdk))"
    ),
    "backup": re.compile(rf"[^/]+\.(?P<format>{EXTENSION})"),
}
"""File name patterns by content type."""


class StorageError(QuorateError):
    """A storage or volume operation failed; the message gives the reason."""


class VolumeInUseError(StorageError):
    """The volume is in use, or other volumes depend on it."""


class VolumeExistsError(StorageError):
    """The name is taken."""


class VolumeMissingError(StorageError):
    """The storage responded, but has no such volume."""


class VolumeId(NamedTuple):
    storage: str
    name: str

    def __str__(self) -> str:
        return f"{self.storage}:{self.name}"


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeName:
    """A parsed volume name. ``file``: relative to its content directory. ``owner``: the guest's VMID."""

    content: str
    file: str
    format: str = "raw"
    owner: int | None = None
    is_base: bool = False
    """Whether it is a base image, which can have linked clones."""
    base: str | None = None
    """For a linked clone: ``ID/NAME`` of its base image."""

    @property
    def id(self) -> str:
        """The part of the volume ID after ``STORAGE:``."""
        if self.content != "images":
            return f"{self.content}/{self.file}"
        return self.file if self.base is None else f"{self.base}/{self.file}"


def parse_volume_id(text: str) -> VolumeId:
    """Split a volume ID into storage and name. Raises StorageError."""
    match = _ID.fullmatch(text)
    if match is None:
        raise StorageError(f"unable to parse volume ID '{text}'")
    return VolumeId(match[1], match[2])


def parse_name(text: str) -> VolumeName:
    """Parse the part of a volume ID after ``STORAGE:``. Raises StorageError."""
    place, _, rest = text.partition("/")
    if _OWNER.fullmatch(place):
        return _disk(int(place), rest)
    if place == "backup" and (snapshot := parse_snapshot_name(rest) or parse_server_name(rest)):
        return VolumeName(content=place, file=rest, owner=snapshot.vmid)
    pattern = FILES.get(place)
    match = pattern.fullmatch(rest) if pattern is not None else None
    if match is None or not rest.isprintable() or rest in (".", ".."):
        raise StorageError(f"unable to parse directory volume name '{text}'{_advice(text)}")
    groups = match.groupdict()
    form, archive = groups.get("format"), parse_archive_name(rest) if place == "backup" else None
    if place == "import":
        form = f"ova+{groups['inner']}" if groups["inner"] else form
    return VolumeName(
        content=place,
        file=rest,
        format=str(form).lower() if place == "import" else "raw",
        owner=archive.vmid if archive is not None else None,
    )


def parse_flat_name(text: str) -> VolumeName:
    """Parse ``NAME`` or ``BASE/NAME`` on LVM, ZFS or RBD, such as ``vm-100-disk-0``. Raises StorageError."""
    match = _FLAT_NAME.fullmatch(text)
    if match is None:
        raise StorageError(f"unable to parse volume name '{text}': expected a name like 'vm-100-disk-0'")
    base, _, _, name, prefix, owner = match.groups()
    form = "subvol" if prefix.endswith("vol") else "qcow2" if name.endswith(".qcow2") else "raw"
    return VolumeName(
        content="images", file=name, format=form, owner=int(owner), is_base=prefix[0] == "b", base=base
    )


def parse_lun_name(text: str) -> VolumeName:
    """Parse ``CHANNEL.ID.LUN.DEVICE`` on iSCSI. Such a volume has no owner. Raises StorageError."""
    if _LUN.fullmatch(text) is None:
        raise StorageError(f"unable to parse iscsi volume name '{text}'")
    return VolumeName(content="images", file=text)


def parse_any_name(text: str) -> VolumeName:
    """Parse a name without knowing its storage's type; no name is valid in two syntaxes."""
    if text.startswith(("vm-", "base-", "subvol-", "basevol-")):
        return parse_flat_name(text)
    return parse_lun_name(text) if _LUN.fullmatch(text) else parse_name(text)


def stem_of(volume: VolumeName) -> str:
    """Return a disk's name without directory and format, such as ``vm-100-disk-0``."""
    return volume.file.rpartition("/")[2].removesuffix(f".{volume.format}")


def tree_image_id(volid: str) -> str:
    """Return the `TREE_IMAGE` for a container's directory tree; for any other volume, its own ID."""
    if (match := _TREE.fullmatch(volid)) is None:
        return volid
    return match.expand(r"\1\2/vm-\2-site-\3.raw" if match[1] else r"\4vm-\5-site-\6")


def guest_of(volid: str) -> int | None:
    """Return the owner's VMID from a volume's name, for any storage type; None if it has no owner."""
    name = volid.partition(":")[2]
    try:
        return parse_name(name).owner
    except StorageError:
        match = _NUMBERED.match(name.rpartition("/")[2])
        return int(match[1]) if match is not None else None


def _advice(text: str) -> str:
    """Return the correct spelling of a name that lacks its directory, as in commands written for LVM."""
    if FILES["iso"].fullmatch(text):
        return f": an ISO image is named 'iso/{text}'"
    if size := re.fullmatch(r"([0-9.]+)G(?:i?B)?", text, re.IGNORECASE):
        return f": a new disk's size is in GiB and has no unit, as in 'STORAGE:{size[1]}'"
    if "/" in text or (numbered := _NUMBERED.match(text)) is None:
        return ""
    file = text if _DISK.fullmatch(text) else f"{text}.raw"
    return (
        f": on this storage a disk's name has its guest and format, as in '{numbered[1]}/{file}';"
        " 'pvesm list STORAGE' shows the names"
    )


def _disk(owner: int, rest: str) -> VolumeName:
    """Parse ``NAME``, or ``BASE/ID/NAME`` for a linked clone of ``owner``'s BASE."""
    parts = rest.split("/")
    base = None
    if len(parts) == 3 and _OWNER.fullmatch(parts[1]):
        _check_disk(owner, parts[0])
        base = f"{owner}/{parts[0]}"
        owner, rest = int(parts[1]), parts[2]
    return VolumeName(
        content="images",
        file=f"{owner}/{rest}",
        format=_check_disk(owner, rest),
        owner=owner,
        is_base=rest.startswith("base-"),
        base=base,
    )


def _check_disk(owner: int, name: str) -> str:
    """Validate a disk's file name, and return its format."""
    match = _DISK.fullmatch(name)
    if match is None:
        advice = f": on this storage a disk's name ends with its format, as in '{name}.raw' or '{name}.qcow2'"
        lacks_format = _NUMBERED.match(name) is not None and _DISK.fullmatch(f"{name}.raw") is not None
        raise StorageError(f"unable to parse volume filename '{name}'{advice if lacks_format else ''}")
    numbered = _NUMBERED.match(name)
    if numbered is not None and int(numbered[1]) != owner:
        raise StorageError(f"the name of volume '{owner}/{name}' says that it belongs to guest {numbered[1]}")
    return match[1]


def base_of(volume: VolumeName) -> VolumeName:
    """Return the name that an image gets when it is converted to a base image."""
    owner, _, file = volume.file.partition("/")
    name = f"{owner}/base-{file.removeprefix('vm-')}"
    return parse_name(name if volume.base is None else f"{volume.base}/{name}")


def next_disk_name(names: Iterable[str], vmid: int, form: str) -> str | None:
    """Return the disk name with the lowest index not in ``names`` in any format; None if all are taken."""
    pattern = re.compile(rf"(?:vm|base|subvol|basevol)-{vmid}-disk-([0-9]+)(?:\..*)?")
    taken = {int(match[1]) for name in names if (match := pattern.fullmatch(name))}
    number = next((number for number in range(MAX_DISKS) if number not in taken), None)
    prefix = "subvol" if form == "subvol" else "vm"
    return None if number is None else f"{prefix}-{vmid}-disk-{number}.{form}"
