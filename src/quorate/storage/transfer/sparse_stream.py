"""Encodes and decodes the ``+sparse`` stream formats: the non-zero blocks of a file, with checksums. Pure.

    header    magic "QSPARSE1", disk size (u64), file length (u64), checksum (u32)
    record    offset (u64), length (u32), checksum (u32), then that many bytes of data
    end       a record whose offset is the file length and whose length is 0xFFFFFFFF, without data

Numbers are little-endian. Records ascend and do not overlap; what they leave out reads as zeros. Each
checksum is the CRC-32 of all fields and data so far, except the checksums, so it also detects a missing
record. It protects against accidents, not against tampering.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from quorate.storage.names import StorageError

MAGIC: Final = b"QSPARSE1"
MAX_RECORD: Final = 1 << 20
"""Bytes of data in a record; the receiver holds one record in memory."""
MAX_LENGTH: Final = (1 << 63) - 1
"""The largest file offset."""
BLOCK: Final = 4096
"""Zeros are left out in units of the usual file system block."""
KEEPALIVE_BYTES: Final = 16 << 20
"""After reading this many zeros the sender emits an empty record, so that it is not taken for stalled."""

_HEADER: Final = struct.Struct("<8sQQ")
_RECORD: Final = struct.Struct("<QI")
_CHECKSUM: Final = struct.Struct("<I")
_END: Final = 0xFFFF_FFFF
_ZEROS: Final = bytes(BLOCK)


def encode(size: int, length: int, pieces: Iterable[tuple[int, bytes]]) -> Iterator[bytes]:
    """Yield the stream of a file of ``length`` bytes that holds a disk of ``size`` bytes.

    ``pieces``: ascending (offset, data) of at most `MAX_RECORD` bytes each; holes may be left out.
    """
    checksum = 0

    def frame(fields: bytes, data: bytes = b"") -> bytes:
        nonlocal checksum
        checksum = zlib.crc32(data, zlib.crc32(fields, checksum))
        return b"".join((fields, _CHECKSUM.pack(checksum), data))

    yield frame(_HEADER.pack(MAGIC, size, length))
    skipped = 0
    for offset, piece in pieces:
        assert len(piece) <= MAX_RECORD
        runs = list(nonzero_runs(piece))
        skipped += len(piece)
        if runs or skipped >= KEEPALIVE_BYTES:
            skipped = 0
            yield b"".join(
                frame(_RECORD.pack(offset + start, end - start), piece[start:end])
                for start, end in runs or [(0, 0)]
            )
    yield frame(_RECORD.pack(length, _END))


def nonzero_runs(data: bytes) -> Iterator[tuple[int, int]]:
    """Yield (start, end) of each run of blocks that are not all zeros."""
    begin = None
    for start in range(0, len(data), BLOCK):
        if not data.startswith(_ZEROS[: len(data) - start], start):
            begin = start if begin is None else begin
        elif begin is not None:
            yield begin, start
            begin = None
    if begin is not None:
        yield begin, len(data)


class Decoder:
    """Validates a stream while reading it. Raises StorageError if it is truncated or damaged.

    ``read(count)`` returns fewer than ``count`` bytes only at the end of the stream.
    """

    def __init__(self, read: Callable[[int], bytes]) -> None:
        self._read = read
        self._position = 0
        self._checksum = 0
        fields = self._take(_HEADER.size)
        magic, size, length = _HEADER.unpack(fields)
        if magic != MAGIC:
            raise StorageError("not a sparse stream: import it in the format in which it was exported")
        self._verify(fields, 0)
        if max(size, length) > MAX_LENGTH:
            raise self._damaged("the size is out of range")
        self.size: int = size
        """The virtual size of the disk."""
        self.length: int = length
        """The length of the file."""

    def records(self) -> Iterator[tuple[int, bytes]]:
        """Yield verified (offset, data). The file is complete only if the iteration ends without an error."""
        minimum = 0
        while True:
            fields = self._take(_RECORD.size)
            offset, count = _RECORD.unpack(fields)
            if (offset, count) == (self.length, _END):
                break
            if count > MAX_RECORD or not minimum <= offset <= self.length - count:
                raise self._damaged(f"invalid record of {count} bytes at offset {offset}")
            yield offset, self._verify(fields, count)
            minimum = offset + count
        self._verify(fields, 0)
        if self._read(1):
            raise self._damaged("data follows the end marker")

    def _verify(self, fields: bytes, count: int) -> bytes:
        """Read the checksum and the ``count`` bytes of data that follow ``fields``; return the data."""
        (expected,) = _CHECKSUM.unpack(self._take(_CHECKSUM.size))
        data = self._take(count)
        self._checksum = zlib.crc32(data, zlib.crc32(fields, self._checksum))
        if self._checksum != expected:
            raise self._damaged("checksum mismatch")
        return data

    def _take(self, count: int) -> bytes:
        data = self._read(count)
        self._position += len(data)
        if len(data) < count:
            raise StorageError(f"incomplete stream: it ends after {self._position} bytes, without end marker")
        return data

    def _damaged(self, reason: str) -> StorageError:
        return StorageError(f"damaged stream near byte {self._position}: {reason}; export the volume again")
