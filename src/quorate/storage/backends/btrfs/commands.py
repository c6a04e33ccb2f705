"""Checks and rewrites the commands of a ``btrfs send`` stream on their way to ``btrfs receive``. Pure.

An increment describes a discard as writes of zeros, which can cover all the unused part of a disk. Stored as
they come, they would fill the target, so they are turned back into holes.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from quorate.storage.names import StorageError

MAX_COMMAND: Final = 1 << 20
"""Bytes; the kernel's commands have at most 64 KiB in version 1 and 144 KiB in version 2."""

MAGIC: Final = b"btrfs-stream\0"
SUBVOL, SNAPSHOT, WRITE, END, FALLOCATE = 1, 2, 15, 21, 23
SIZE, PATH, FILE_OFFSET, DATA, CLONE_UUID, FALLOCATE_MODE = 4, 15, 18, 19, 20, 25

_VERSION: Final = struct.Struct("<I")
_COMMAND: Final = struct.Struct("<IHI")
"""Length of the attributes, command, checksum."""
_ATTRIBUTE: Final = struct.Struct("<HH")
_PUNCH_HOLE: Final = 3
"""FALLOC_FL_PUNCH_HOLE with FALLOC_FL_KEEP_SIZE."""
_CRC32C_POLYNOMIAL: Final = 0x82F63B78
_ZEROS: Final = bytes(1 << 16)


class Start(NamedTuple):
    """A subvolume begins. ``parent``: the UUID of the snapshot that an increment is based on."""

    name: str
    parent: bytes | None


class _Hole(NamedTuple):
    path: bytes
    start: int
    end: int


def rewrite(read: Callable[[int], bytes]) -> Iterator[bytes | Start]:
    """Yield the stream to pass on, with a `Start` after the command that creates each subvolume.

    ``read`` returns fewer bytes than requested only at the end. Raises StorageError.
    """
    hole: _Hole | None = None
    version, between = 0, True
    while (head := read(_COMMAND.size)) or not between or not version:
        if between and head == MAGIC[: _COMMAND.size]:
            head += _exactly(read, len(MAGIC) + _VERSION.size - len(head))
            (version,) = _VERSION.unpack_from(head, len(MAGIC))
            between = False
            yield head
            continue
        if len(head) < _COMMAND.size:
            raise StorageError("incomplete stream")
        length, command, _ = _COMMAND.unpack(head)
        if not version or length > MAX_COMMAND:
            raise StorageError("this is not a stream of 'btrfs send', or it is damaged")
        body = _exactly(read, length)
        zeros = _zero_write(body) if command == WRITE and version == 1 else None
        if hole is not None and zeros is not None and (zeros.path, zeros.start) == (hole.path, hole.end):
            hole = hole._replace(end=zeros.end)
            continue
        if hole is not None:
            yield _punch(hole)
        hole, between = zeros, command == END
        if zeros is None:
            yield head + body
        if command in (SUBVOL, SNAPSHOT):
            attributes = _attributes(body)
            yield Start(attributes.get(PATH, b"").decode("utf-8", "replace"), attributes.get(CLONE_UUID))


def encode(command: int, attributes: dict[int, bytes]) -> bytes:
    """Return a command with its checksum."""
    body = b"".join(_ATTRIBUTE.pack(key, len(value)) + value for key, value in attributes.items())
    return _COMMAND.pack(len(body), command, _crc32c(_COMMAND.pack(len(body), command, 0) + body)) + body


def _exactly(read: Callable[[int], bytes], length: int) -> bytes:
    data = read(length)
    if len(data) != length:
        raise StorageError("incomplete stream")
    return data


def _attributes(body: bytes) -> dict[int, bytes]:
    attributes, position = {}, 0
    while position + _ATTRIBUTE.size <= len(body):
        key, length = _ATTRIBUTE.unpack_from(body, position)
        position += _ATTRIBUTE.size + length
        attributes[key] = body[position - length : position]
    return attributes


def _zero_write(body: bytes) -> _Hole | None:
    if not body.endswith(_ZEROS[:512]):  # the data comes last
        return None
    attributes = _attributes(body)
    data, offset = attributes.get(DATA), attributes.get(FILE_OFFSET)
    if not data or offset is None or PATH not in attributes or not _ZEROS.startswith(data):
        return None
    start = int.from_bytes(offset, "little")
    return _Hole(attributes[PATH], start, start + len(data)) if start + len(data) < 1 << 63 else None


def _punch(hole: _Hole) -> bytes:
    """The first command extends the file as the writes would have; no truncate follows a write to its end."""
    return b"".join(
        encode(
            FALLOCATE,
            {
                PATH: hole.path,
                FALLOCATE_MODE: mode.to_bytes(4, "little"),
                FILE_OFFSET: start.to_bytes(8, "little"),
                SIZE: (hole.end - start).to_bytes(8, "little"),
            },
        )
        for mode, start in ((0, hole.end - 1), (_PUNCH_HOLE, hole.start))
    )


def _crc_of_byte(value: int) -> int:
    for _ in range(8):
        value = value >> 1 ^ (_CRC32C_POLYNOMIAL if value & 1 else 0)
    return value


_CRC_TABLE: Final = tuple(map(_crc_of_byte, range(256)))


def _crc32c(data: bytes) -> int:
    """As btrfs uses it: without the initial and final inversion."""
    crc = 0
    for byte in data:
        crc = _CRC_TABLE[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc
