"""The format of a replica's journal: all changes of one run, to all volumes. Pure.

    QRJOURN1, u16 length, state
    'D' or 'H', u16 volume, u64 offset, u64 length, u32 CRC-32 of the other fields and the data, data if 'D'
    ...
    'E' with the number of changes as its offset

``H`` means that the range reads as zeros. Numbers are little-endian. Replaying a journal is idempotent.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from quorate.base.errors import QuorateError

MAGIC: Final = b"QRJOURN1"
MAX_DATA: Final = 1 << 20

_FIELDS: Final = struct.Struct("<cHQQ")
_CRC: Final = struct.Struct("<I")


class DamagedJournalError(ValueError, QuorateError):
    """The journal is not what was written."""


class Change(NamedTuple):
    """``data``: None for zeros."""

    volume: int
    offset: int
    length: int
    data: bytes | None = None


def encode_start(state: str) -> bytes:
    name = state.encode()
    return MAGIC + len(name).to_bytes(2, "little") + name


def encode_change(change: Change) -> bytes:
    return _encode(b"H" if change.data is None else b"D", change)


def encode_end(count: int) -> bytes:
    return _encode(b"E", Change(0, count, 0))


def decode_journal(read: Callable[[int], bytes], state: str, volumes: int) -> Iterator[Change]:
    """Yield the changes of the run that created ``state``. May raise DamagedJournalError at any point."""

    def exactly(length: int) -> bytes:
        if len(data := read(length)) != length:
            raise DamagedJournalError("it is truncated")
        return data

    start = encode_start(state)
    if exactly(len(start)) != start:
        raise DamagedJournalError("it belongs to another run or version")
    count = 0
    while True:
        fields = exactly(_FIELDS.size)
        kind, volume, offset, length = _FIELDS.unpack(fields)
        (crc,) = _CRC.unpack(exactly(_CRC.size))
        data = exactly(length) if kind == b"D" and length <= MAX_DATA else None
        if crc != zlib.crc32(data or b"", zlib.crc32(fields)):
            raise DamagedJournalError(f"change {count} has a wrong checksum")
        if kind == b"E" and offset == count:
            return
        if volume >= volumes or (data is None and kind != b"H"):
            raise DamagedJournalError(f"change {count} is invalid")
        count += 1
        yield Change(volume, offset, length, data)


def _encode(kind: bytes, change: Change) -> bytes:
    fields, data = _FIELDS.pack(kind, change.volume, change.offset, change.length), change.data or b""
    return b"".join((fields, _CRC.pack(zlib.crc32(data, zlib.crc32(fields))), data))
