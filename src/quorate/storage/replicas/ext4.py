"""Finds the parts of an ext4 image that a copy can skip: free space, an empty journal, unchanged files.

Whatever this does not recognize is copied, so it needs no list of ext4's metadata. The format is described
in the kernel's Documentation/filesystems/ext4. No I/O: the image is passed in, and may be hostile.
"""

from __future__ import annotations

import hashlib
import re
import struct
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import field
from typing import Final, NamedTuple

from quorate.base.dataclass import dataclass
from quorate.base.errors import QuorateError
from quorate.storage.replicas.clusters import Range

VERSION_SIZE: Final = 8
MAX_EXTENTS: Final = 2_000_000
"""Bounds memory, at about 500 bytes each. Further files are not listed, and are therefore always compared."""

Read = Callable[[int, int], bytes]
"""Takes offset and length, and returns exactly that many bytes."""

_KNOWN_FEATURES: Final = (0x1A3D, 0x3E7C6, 0x1A57B)
"""Compatible, incompatible, read-only. Not among them: fast_commit, meta_bg, bigalloc, shared_blocks."""
_HAS_JOURNAL, _NEEDS_RECOVERY, _64BIT, _GROUP_CHECKSUMS = 0x4, 0x4, 0x80, 0x410
_MAGIC, _EXTENT_MAGIC, _STATE_VALID = 0xEF53, 0xF30A, 1
_INODE_UNINIT, _BLOCK_UNINIT = 1, 2
_IMMUTABLE, _EXTENTS, _EA_INODE, _INLINE_DATA = 0x10, 0x80000, 0x200000, 0x10000000
_SPECIAL_INODES: Final = (0xE0, 0x240, 0x244, 0x26C, 0x280)
"""Superblock fields that name the journal, three quota files and the orphan file: they keep their ctime."""
_MAX_DEPTH: Final = 5
_UNWRITTEN: Final = 32768
_INODES_PER_CHUNK: Final = 256
_INODE: Final = struct.Struct("<H10xI10xH4xI")
"""Mode, ctime, number of links, flags."""
_HEADER, _LEAF, _INDEX = struct.Struct("<HH2xH4x"), struct.Struct("<4xHHI"), struct.Struct("<4xIH2x")
_JOURNAL: Final = struct.Struct(">I20xII")
"""The journal's superblock: magic, number of the next transaction, first block in use or 0."""
_JOURNAL_MAGIC: Final = 0xC03B3998
_GROUP: Final = struct.Struct("<IIIH4xH12xIII")


class UnsupportedError(ValueError, QuorateError):
    """Nothing can be skipped; the text says why."""


class File(NamedTuple):
    version: bytes
    """Changes with the ctime, with the place of the data, and with every mount."""
    ctime: int
    extents: tuple[Range, ...]


@dataclass(slots=True)
class Survey:
    unused: list[Range] = field(default_factory=list)
    files: list[File] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class _Chunk:
    digest: bytes
    files: list[File]
    deep: list[tuple[int, bytes]]
    """Inodes whose extents are in further blocks, which can change without the inode."""


def mount_identity(read: Read) -> bytes:
    """Return the UUID with the time and count of the last mount and the time of the last check.

    A crash can keep a file's new data and lose its new ctime, so versions hold only within one mount.
    """
    block = read(1024, 1024)
    return block[0x68:0x78] + block[0x2C:0x30] + block[0x34:0x36] + block[0x40:0x44]


def quiet_mark(read: Read, size: int) -> str | None:
    """Return a text that stays the same until a mounted file system commits another transaction.

    A freeze empties the journal, and the next commit notes in the journal's superblock that it is in use.
    Every write to a file needs a commit, for its mtime. None: the journal is in use, or proves nothing.
    """
    with suppress(UnsupportedError):
        image = _Image(read, size, is_live=True)
        if image.has_exact_times and (extents := image.journal_extents()):
            magic, sequence, start = _JOURNAL.unpack(read(extents[0][0], _JOURNAL.size))
            if magic == _JOURNAL_MAGIC and not start:
                return f"{image.identity.hex()}:{sequence}"
    return None


class Surveyor:
    """Surveys one image repeatedly, and parses only those parts of its inode tables that have changed."""

    def __init__(self) -> None:
        self._chunks: dict[int, _Chunk] = {}

    def survey(self, read: Read, size: int, *, is_live: bool) -> Survey:
        """``is_live``: it is mounted and not frozen, so the result may be stale. Raises UnsupportedError."""
        image, result, extents = _Image(read, size, is_live), Survey(), 0
        for group in image.groups():
            result.unused += image.free_space(group)
            for first, bitmap, table in image.inode_chunks(group):
                if extents + len(result.unused) > MAX_EXTENTS:
                    break
                files = self._files(image, first, bitmap, table)
                result.files += files
                extents += sum(len(file.extents) for file in files)
        result.unused += image.journal()
        return result

    def _files(self, image: _Image, first: int, bitmap: bytes, table: bytes) -> list[File]:
        digest = hashlib.sha256(image.identity + bitmap + table).digest()
        if (chunk := self._chunks.get(first)) is None or chunk.digest != digest:
            chunk = _Chunk(digest, [], [])
            for number, inode in image.plain_files(first, bitmap, table):
                if _HEADER.unpack_from(inode, 0x28)[2]:
                    chunk.deep.append((number, inode))
                elif file := image.file(number, inode):
                    chunk.files.append(file)
            self._chunks[first] = chunk
        return [*chunk.files, *filter(None, (image.file(*each) for each in chunk.deep))]


class _Group(NamedTuple):
    number: int
    block_bitmap: int
    inode_bitmap: int
    inode_table: int
    free_blocks: int
    flags: int


class _Image:
    def __init__(self, read: Read, size: int, is_live: bool) -> None:
        block = read(1024, 1024)

        def number(offset: int, length: int = 4) -> int:
            return int.from_bytes(block[offset : offset + length], "little")

        features = compatible, incompatible, read_only = number(0x5C), number(0x60), number(0x64)
        if number(0x38, 2) != _MAGIC:
            raise UnsupportedError("its file system is not ext4")
        is_unknown = any(used & ~known for used, known in zip(features, _KNOWN_FEATURES, strict=True))
        if is_unknown or not (compatible & _HAS_JOURNAL and read_only & _GROUP_CHECKSUMS):
            raise UnsupportedError("its ext4 has unusual features")
        if number(0x3A, 2) != _STATE_VALID:
            raise UnsupportedError("its file system has errors: run 'pct fsck'")
        if incompatible & _NEEDS_RECOVERY and not is_live:
            raise UnsupportedError("it was not unmounted cleanly")
        self._read, self.identity = read, mount_identity(read)
        self._block_size, self._first_block = 1024 << min(number(0x18), 7), number(0x14)
        self._blocks = number(0x4) | (number(0x150) << 32 if incompatible & _64BIT else 0)
        self._descriptor_size = number(0xFE, 2) if incompatible & _64BIT else 32
        self._group_blocks, self._group_inodes = number(0x20), number(0x28)
        self._first_inode, self._inode_size, self._journal = number(0x54), number(0x58, 2), number(0xE0)
        self.has_exact_times = self._inode_size > 128
        self._special = {number(offset) for offset in _SPECIAL_INODES}
        self._tree_blocks: set[int] = set()
        if not (
            self._first_block == (self._block_size == 1024)
            and self._first_block < self._blocks <= size // self._block_size
            and self._group_blocks == 8 * self._block_size <= 32768
            and 0 < self._journal <= self._group_inodes <= self._group_blocks
            and self._descriptor_size in (32, 64)
            and self._inode_size in (128, 256, 512, 1024)
        ):
            raise UnsupportedError("its ext4 has an unusual geometry")

    def groups(self) -> Iterator[_Group]:
        size = self._descriptor_size
        for number in range(-(-(self._blocks - self._first_block) // self._group_blocks)):
            descriptor = self._at(self._first_block + 1, size, number * size).ljust(64, b"\0")
            values = _GROUP.unpack_from(descriptor)
            blocks, inodes, table = (values[index] | values[index + 5] << 32 for index in range(3))
            yield _Group(number, blocks, inodes, table, values[3], values[4])

    def free_space(self, group: _Group) -> list[Range]:
        """Return the free ranges of a group, in units of eight blocks."""
        if not group.flags & _BLOCK_UNINIT:
            bitmap = self._at(group.block_bitmap, self._block_size)
        else:  # it has no bitmap yet, but may hold metadata
            bitmap = bytes(self._block_size) if group.free_blocks == self._group_blocks else b""
        start = (self._first_block + group.number * self._group_blocks) * self._block_size
        unit = 8 * self._block_size
        return [(start + run.start() * unit, start + run.end() * unit) for run in re.finditer(b"\0+", bitmap)]

    def journal(self) -> list[Range]:
        """Return the journal without its superblock. A freeze or an unmount leaves no transaction in it."""
        if not (extents := self.journal_extents()):
            return []
        (start, end), *rest = extents
        return [(start + self._block_size, end), *rest]

    def journal_extents(self) -> tuple[Range, ...]:
        table, size = next(self.groups()).inode_table, self._inode_size
        inode = self._at(table, size, (self._journal - 1) * size)
        if not _INODE.unpack_from(inode)[3] & _EXTENTS or not (file := self.file(self._journal, inode)):
            return ()
        return file.extents

    def inode_chunks(self, group: _Group) -> Iterator[tuple[int, bytes, bytes]]:
        """Yield first inode number, bitmap and content of each used part of a group's inode table."""
        bitmap = b"" if group.flags & _INODE_UNINIT else self._at(group.inode_bitmap, self._group_inodes // 8)
        for index in range(0, 8 * len(bitmap), _INODES_PER_CHUNK):
            if bits := bitmap[index // 8 : (index + _INODES_PER_CHUNK) // 8].rstrip(b"\0"):
                size = self._inode_size
                table = self._at(group.inode_table, 8 * len(bits) * size, index * size)
                yield group.number * self._group_inodes + index + 1, bits, table

    def plain_files(self, first: int, bitmap: bytes, table: bytes) -> Iterator[tuple[int, bytes]]:
        """Yield the files whose ctime follows their data. That of a quota file, which is immutable, stays."""
        for index in range(8 * len(bitmap)):
            number, offset = first + index, index * self._inode_size
            mode, _, links, flags = _INODE.unpack_from(table, offset)
            if (
                bitmap[index >> 3] >> (index & 7) & 1
                and mode & 0xF000 == 0x8000
                and links
                and flags & (_IMMUTABLE | _EXTENTS | _EA_INODE | _INLINE_DATA) == _EXTENTS
                and number >= self._first_inode
                and number not in self._special
            ):
                yield number, table[offset : offset + self._inode_size]

    def file(self, number: int, inode: bytes) -> File | None:
        """Return None for a file without data, or whose extents are invalid, as they can be while live."""
        # Without the atime and the checksum, which a mere read changes
        parts = [self.identity, number.to_bytes(8), inode[:0x8], inode[0xC:0x7C], inode[0x84:0x8C]]
        with suppress(UnsupportedError):
            if extents := tuple(self._extents(inode[0x28:0x64], _MAX_DEPTH, parts)):
                version = hashlib.blake2b(b"".join(parts), digest_size=VERSION_SIZE).digest()
                return File(version, _INODE.unpack_from(inode)[1], extents)
        return None

    def _extents(self, node: bytes, max_depth: int, nodes: list[bytes]) -> Iterator[Range]:
        """Walk an extent tree, and add the blocks that it consists of to ``nodes``."""
        magic, count, depth = _HEADER.unpack_from(node)
        entries = node[_HEADER.size : _HEADER.size + count * _LEAF.size]
        if magic != _EXTENT_MAGIC or depth > max_depth or len(entries) != count * _LEAF.size:
            raise UnsupportedError("an extent tree is invalid")
        if not depth:
            for length, high, low in _LEAF.iter_unpack(entries):
                start = high << 32 | low
                end = start + (length - _UNWRITTEN if length > _UNWRITTEN else length)
                if not self._first_block < start < end <= self._blocks:
                    raise UnsupportedError("an extent is invalid")
                yield start * self._block_size, end * self._block_size
            return
        for low, high in _INDEX.iter_unpack(entries):
            block = high << 32 | low
            if block in self._tree_blocks or len(nodes) * self._block_size > MAX_EXTENTS * _LEAF.size:
                raise UnsupportedError("an extent tree is too large, or no tree")
            self._tree_blocks.add(block)
            nodes.append(child := self._at(block, self._block_size))
            yield from self._extents(child, depth - 1, nodes)

    def _at(self, block: int, length: int, offset: int = 0) -> bytes:
        if not self._first_block < block < self._blocks:
            raise UnsupportedError("its file system refers to a block that does not exist")
        return self._read(block * self._block_size + offset, length)
