"""Reads and writes RBD images in the format of ``rbd export-diff``, which leaves out unallocated objects.

After the banner come records, each with a tag: ``f`` and ``t`` (a snapshot's name), ``s`` (the size),
``w`` (offset, length, data), ``z`` (offset, length of zeros) and ``e`` (the end). Numbers are little-endian.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from typing import Final

from quorate.storage.names import StorageError
from quorate.storage.transfer.raw_streams import PIECE, Pieces

BANNER: Final = b"rbd diff v1\n"
OBJECT_SIZE: Final = 4 << 20
"""Ceph's default. Adjacent pieces within an object become one write, which an OSD commits once."""

_EXTENT: Final = struct.Struct("<QQ")


def decode(read: Callable[[int], bytes], size: int) -> Iterator[tuple[int, bytes]]:
    """Yield the pieces of an image of ``size`` bytes. ``read(count)`` returns that many bytes or raises."""
    if read(len(BANNER)) != BANNER:
        raise StorageError("'rbd export-diff' wrote an unknown format")
    position = 0
    while (tag := read(1)) != b"e":
        if tag in (b"f", b"t"):
            read(int.from_bytes(read(4), "little"))
        elif tag == b"s":
            if int.from_bytes(read(8), "little") != size:
                raise StorageError("the image was resized during the export")
        elif tag in (b"w", b"z"):
            offset, length = _EXTENT.unpack(read(_EXTENT.size))
            if not position <= offset <= size - length:
                raise StorageError(f"'rbd export-diff' wrote a misplaced extent at offset {offset}")
            position = offset + length
            if tag == b"w":
                for start in range(offset, position, PIECE):
                    yield start, read(min(PIECE, position - start))
        else:
            raise StorageError(f"'rbd export-diff' wrote the unknown record {tag!r}")


def encode(pieces: Pieces) -> Iterator[bytes]:
    """Yield the stream that writes the pieces to an existing image. It ends only if the pieces do."""
    yield BANNER
    run: list[bytes] = []
    start = end = 0
    for offset, data in pieces:
        if not data:
            continue
        if run and (offset != end or offset // OBJECT_SIZE != start // OBJECT_SIZE):
            yield from (b"w" + _EXTENT.pack(start, end - start), *run)
            run = []
        start, end = start if run else offset, offset + len(data)
        run.append(data)
    if run:
        yield from (b"w" + _EXTENT.pack(start, end - start), *run)
    yield b"e"
