"""Checks that a disk image from an untrusted source is self-contained.

An image can name a backing file, a data file or extents. QEMU opens those as root, so importing such an image
would copy any file of the host into a guest's disk.
"""

from __future__ import annotations

import json
import os
import re
import stat
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from quorate.base.process.commands import CommandError
from quorate.storage.content.ova import Member
from quorate.storage.names import StorageError
from quorate.storage.transfer import qemu_img

HEAD_SIZE: Final = 1 << 16
"""Covers the headers, and the 10 KiB after the first sector in which QEMU looks for the parent of a vmdk."""

_SECTOR: Final = 512
_CLUSTER: Final = 1 << 16
"""The usual cluster size of qcow2 and vmdk."""
_CHECK_PASSED: Final = (0, 3, 63)
"""Exit codes of ``qemu-img check``: consistent; only leaked clusters; the format has no check."""
_QCOW: Final = struct.Struct(">4sIQ56xQ")
"""Magic, version, offset of the backing file's name, incompatible features (version 3)."""
_EXTERNAL_DATA_FILE: Final = 1 << 2
_VMDK: Final = struct.Struct("<4s8xQ")
"""Magic, capacity. With a capacity of 0, QEMU opens the extents that the embedded descriptor lists."""
_VMDK_DESCRIPTOR: Final = re.compile(rb"(?:#[^\n]*\n| +\r?\n)*version=[0-9]")
_PACKED: Final = {
    "gzip": re.compile(rb"\x1f\x8b\x08"),
    "xz": re.compile(rb"\xfd7zXZ\x00"),
    "bzip2": re.compile(rb"BZh[1-9]1AY&SY"),
    "zstd": re.compile(rb"\x28\xb5\x2f\xfd"),
    "zip": re.compile(rb"PK\x03\x04"),
    "7z": re.compile(rb"7z\xbc\xaf\x27\x1c"),
    "tar": re.compile(rb".{257}ustar[\x00 ]", re.DOTALL),
}
"""How images are distributed. QEMU would take such a file for a raw disk, which then does not boot."""


class InvalidImageError(StorageError):
    """QEMU cannot open the file in the expected format."""


class ImageInfo(NamedTuple):
    format: str
    size: int
    """Bytes, as a guest sees the disk."""


def check_self_contained(
    path: Path,
    format: str | None,  # noqa: A002
    name: str | None = None,
    member: Member | None = None,
) -> ImageInfo:
    """Return format and size of an image; raise StorageError if it is invalid or refers to another file.

    No file that the image names is opened. ``format``: None to detect it. ``name``: the file, in messages.
    ``member``: the image is this part of the file; then ``format`` must be given.
    """
    name = name or str(path)
    with _reading(name), path.open("rb") as file:
        offset, size = member or (0, file.seek(0, os.SEEK_END))
        file.seek(offset)
        head = file.read(min(size, HEAD_SIZE))
    if format == "raw":
        return ImageInfo("raw", size)
    if packing := next((kind for kind, magic in _PACKED.items() if magic.match(head)), None):
        raise InvalidImageError(f"'{name}' is a {packing} file, not a disk image: unpack it first")
    # Even "qemu-img info" opens extents and data files, so these are ruled out before it runs
    if reference := reference_in_header(head, format):
        raise _not_self_contained(name, reference)
    image = image_name(path, format, member)
    try:
        output = qemu_img.query(["info", "--output=json", *(["-f", format] if format else []), "--", image])
    except CommandError as err:
        reason = err.stderr.strip().replace(image, name).replace(str(path), name) or str(err)
        raise InvalidImageError(f"'{name}' is not a valid {format or 'disk'} image: {reason}") from err
    info = json.loads(output)
    details = info.get("format-specific", {}).get("data", {})
    extents = {extent["filename"] for extent in details.get("extents", [])}
    # QEMU spells the name of a member's only extent in its own way
    has_other_extents = len(extents) > 1 if member is not None else bool(extents - {str(path)})
    if "backing-filename" in info or "data-file" in details or has_other_extents:
        raise _not_self_contained(name, "a backing file or external data")
    return ImageInfo(info["format"], info["virtual-size"])


def check_complete(path: Path, form: str, name: str, member: Member | None = None) -> None:
    """Raise StorageError if a self-contained image is damaged or truncated.

    QEMU reads whatever is beyond the end of a file as zeros, so the copy of half a download would succeed.
    """
    if form == "raw":
        return
    with _reading(name), path.open("rb") as file:
        length = member.size if member is not None else file.seek(0, os.SEEK_END)
    arguments = ["--output=json", "-f", form, "--", image_name(path, form, member)]
    damaged = f"'{name}' is truncated or damaged: fetch it again, or inspect it with 'qemu-img check'"
    try:
        qemu_img.query(["check", *arguments], accept=_CHECK_PASSED)
        # "check" overlooks a partial last cluster
        if form not in ("qcow2", "vmdk") or length % _CLUSTER:
            extents = json.loads(qemu_img.query(["map", *arguments]))
            ends = (part["offset"] + part["length"] for part in extents if part["data"] and "offset" in part)
            if max(ends, default=0) > length + -length % _SECTOR:
                raise InvalidImageError(damaged)
    except CommandError as err:
        reason = err.stderr.strip().rpartition("\n")[2].replace(arguments[-1], name)
        raise InvalidImageError(f"{damaged} ({reason})" if reason else damaged) from err


def image_name(path: Path, form: str | None, member: Member | None) -> str:
    """Return the name by which ``qemu-img`` opens a file, or a member of an archive."""
    if member is None:
        return str(path)
    size = member.size + -member.size % _SECTOR  # tar pads with zeros
    file = {"driver": "file", "filename": str(path)}
    part = {"driver": "raw", "offset": member.offset, "size": size, "file": file}
    return f"json:{json.dumps(part if form == 'raw' else {'driver': form, 'file': part})}"


@contextmanager
def pinned(path: Path) -> Iterator[Path]:
    """Yield a path that keeps leading to the same file, even if an upload replaces ``path`` after a check."""
    with _reading(str(path)):
        fd = os.open(path, os.O_PATH)
    try:
        mode = os.fstat(fd).st_mode
        if not (stat.S_ISREG(mode) or stat.S_ISBLK(mode)):
            raise StorageError(f"'{path}' is not a file")
        yield Path(f"/proc/{Path('/proc/self').readlink()}/fd/{fd}")
    finally:
        os.close(fd)


def reference_in_header(head: bytes, format: str | None) -> str | None:  # noqa: A002
    """Describe what a qcow2 or vmdk image refers to, from its first `HEAD_SIZE` bytes; None if nothing."""
    head = head.ljust(_QCOW.size, b"\0")
    magic, version, backing_file, features = _QCOW.unpack_from(head)
    if magic == b"QFI\xfb" and format != "vmdk":
        if backing_file:
            return "a backing file"
        return "a data file" if version >= 3 and features & _EXTERNAL_DATA_FILE else None
    if magic in (b"KDMV", b"COWD"):
        if b"parentFileNameHint" in head:
            return "a parent disk"
        return "extents" if magic == b"KDMV" and _VMDK.unpack_from(head)[1] == 0 else None
    # QEMU reads any other file as a descriptor if it is told that the format is vmdk
    return "extents" if format == "vmdk" or _VMDK_DESCRIPTOR.match(head) else None


def _not_self_contained(name: str, reference: str) -> StorageError:
    return StorageError(
        f"'{name}' refers to another file ({reference}): if you trust the image, make it self-contained"
        " with 'qemu-img convert'"
    )


@contextmanager
def _reading(name: str) -> Iterator[None]:
    try:
        yield
    except OSError as err:
        raise StorageError(f"unable to read '{name}': {err.strerror}") from err
