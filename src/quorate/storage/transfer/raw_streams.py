"""The ``raw+size`` and ``raw+sparse`` streams for disks that are not files.

Both directions work on pieces: (offset, data) in ascending order, at most `PIECE` bytes each. What the pieces
leave out reads as zeros.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from quorate.storage.names import StorageError
from quorate.storage.transfer import streams
from quorate.storage.transfer.flushing import flush_open_device
from quorate.storage.transfer.sparse_stream import Decoder, encode

FORMATS: Final = ("raw+sparse", "raw+size")
PIECE: Final = streams.PIECE

Pieces = Iterable[tuple[int, bytes]]


def send(size: int, pieces: Pieces, form: str, out: int) -> None:
    """Write the stream of a disk of ``size`` bytes to a descriptor. Raises OSError."""
    if form == "raw+sparse":
        for chunk in encode(size, size, pieces):
            streams.write_all(out, chunk)
        return
    streams.write_all(out, streams.SIZE_HEADER.pack(size))
    position, zeros = 0, bytes(PIECE)
    for offset, data in _then(pieces, (size, b"")):
        for start in range(position, offset, PIECE):
            streams.write_all(out, zeros[: offset - start])
        streams.write_all(out, data)
        position = offset + len(data)


class Receiver:
    """Reads a stream from a descriptor, starting with its header. Raises StorageError, OSError."""

    def __init__(self, source: int, form: str) -> None:
        self._decoder = None
        if form == "raw+size":
            self.size = streams.read_size(source)
        self._stream = os.fdopen(source, "rb", closefd=False)
        if form != "raw+size":
            self._decoder = Decoder(self._stream.read)
            self.size = self._decoder.size
            if self._decoder.length != self.size:
                raise StorageError("the stream holds an image file, not a raw disk")

    def pieces(self) -> Iterator[tuple[int, bytes]]:
        """Yield the data. The disk is complete only if the iteration ends without an error."""
        if self._decoder is not None:
            yield from self._decoder.records()
            return
        end = 0
        for offset, data in streams.dense_records(self._stream):
            end = offset + len(data)
            if end > self.size:
                raise StorageError(f"the stream is longer than the {self.size} bytes that its header states")
            yield offset, data
        if end != self.size:
            raise StorageError(f"incomplete stream: {end} of {self.size} bytes")


def read_device(path: Path, ranges: Iterable[tuple[int, int]]) -> Iterator[tuple[int, bytes]]:
    """Yield the pieces of a device within ascending (start, end) ranges. Raises OSError."""
    fd = os.open(path, os.O_RDONLY)
    try:
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_SEQUENTIAL)
        for start, end in ranges:
            for offset in range(start, end, PIECE):
                length = min(PIECE, end - offset)
                data = os.pread(fd, length, offset)
                if len(data) != length:
                    raise StorageError(f"'{path}' ends at byte {offset + len(data)}, before byte {end}")
                os.posix_fadvise(fd, offset, length, os.POSIX_FADV_DONTNEED)
                yield offset, data
    finally:
        os.close(fd)


def write_device(path: Path, pieces: Pieces) -> None:
    """Write pieces to a device that reads as zeros, and flush it. Raises OSError."""
    fd = os.open(path, os.O_WRONLY)
    try:
        streams.write_records(fd, pieces)
        flush_open_device(fd, path)
    finally:
        os.close(fd)


def _then(pieces: Pieces, last: tuple[int, bytes]) -> Iterator[tuple[int, bytes]]:
    yield from pieces
    yield last
