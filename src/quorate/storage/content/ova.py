"""Locates the members of an OVA archive, which is an uncompressed tar file.

Nothing is extracted: a member is a byte range that QEMU reads in place, so its name never becomes a path.
"""

from __future__ import annotations

import io
import os
import tarfile
from pathlib import Path
from typing import IO, Final, NamedTuple

from quorate.storage.names import StorageError

MAX_MEMBERS: Final = 256
"""An appliance has a descriptor, a manifest, a certificate and a file for each disk."""
MAX_HEADER_BYTES: Final = 1 << 20
"""For all headers together. `tarfile` reads long names and pax records into memory, whatever their size."""
_MAGIC: Final = {b"QFI\xfb": "qcow2", b"KDMV": "vmdk", b"conectix": "vpc", b"vhdxfile": "vhdx"}
_COMPRESSED: Final = (b"\x1f\x8b", b"\xfd7zXZ", b"\x28\xb5\x2f\xfd", b"BZh", b"PK\x03\x04")


class Member(NamedTuple):
    """The bytes of a file within an archive."""

    offset: int
    size: int


def list_members(path: Path, name: str) -> dict[str, Member]:
    """Return the regular files of an archive by name. ``name``: the archive, in messages.

    Raises StorageError if it is damaged or truncated, or has a link, a device or a name outside itself.
    """
    try:
        with path.open("rb") as file:
            if file.read(8).startswith(_COMPRESSED):
                raise StorageError(f"'{name}' is compressed, but an OVA is a plain tar file: unpack it first")
            return _read_members(file, name)
    except (tarfile.TarError, ValueError, OverflowError, RecursionError) as err:
        raise StorageError(f"'{name}' is not a valid OVA archive, or is truncated: {err}") from err
    except OSError as err:
        raise StorageError(f"unable to read '{name}': {err.strerror}") from err


def find_member(path: Path, member: str, name: str) -> Member:
    """Return one file of an archive. Raises StorageError."""
    members = list_members(path, name)
    if member not in members:
        raise StorageError(f"'{name}' contains no file '{member}': the archive may be truncated")
    return members[member]


def member_format(path: Path, member: Member, name: str) -> str:
    """Return the image format of a member: by its name, or else by its first bytes. Raises StorageError."""
    if (suffix := name.rpartition(".")[2]) in ("qcow2", "raw", "vmdk"):
        return suffix
    try:
        with path.open("rb") as file:
            file.seek(member.offset)
            head = file.read(min(member.size, 8))
    except OSError as err:
        raise StorageError(f"unable to read '{name}': {err.strerror}") from err
    return next((form for magic, form in _MAGIC.items() if head.startswith(magic)), "raw")


class _HeaderReader(io.RawIOBase):
    """A file of which at most `MAX_HEADER_BYTES` can be read."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._left = MAX_HEADER_BYTES

    def read(self, size: int = -1) -> bytes:
        if not 0 <= size <= self._left:
            raise tarfile.ReadError(f"its headers exceed {MAX_HEADER_BYTES >> 20} MiB")
        self._left -= size
        return self._file.read(size)

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        return self._file.seek(offset, whence)

    def tell(self) -> int:
        return self._file.tell()


def _read_members(file: IO[bytes], name: str) -> dict[str, Member]:
    length = file.seek(0, os.SEEK_END)
    file.seek(0)
    members: dict[str, Member] = {}
    with tarfile.open(fileobj=_HeaderReader(file), mode="r:") as archive:
        for count, entry in enumerate(archive):
            if count == MAX_MEMBERS:
                raise StorageError(f"'{name}' has more than {MAX_MEMBERS} members")
            inner = entry.name.removeprefix("./")
            if inner.startswith("/") or ".." in inner.split("/"):
                raise StorageError(f"'{name}' has a member outside the archive: {entry.name!r}")
            if entry.isdir():
                continue
            if not entry.isreg() or entry.issparse() or entry.size < 0:
                raise StorageError(
                    f"{entry.name!r} in '{name}' is a link, a device or a sparse member: an OVA may only"
                    " contain plain files"
                )
            if inner in members:
                raise StorageError(f"'{name}' contains {inner!r} twice")
            if entry.offset_data + entry.size > length:
                missing = entry.offset_data + entry.size - length
                raise StorageError(f"'{name}' is truncated: {missing} bytes of {inner!r} are missing")
            members[inner] = Member(entry.offset_data, entry.size)
    return members
