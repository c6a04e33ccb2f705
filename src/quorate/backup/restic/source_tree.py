"""Serves a point-in-time view to restic. Every segment is readable: restic may need an unchanged one too."""

from __future__ import annotations

import zlib
from collections.abc import Mapping
from itertools import count
from typing import Final

from quorate.backup.errors import BackupError
from quorate.backup.restic.segment_tree import ROOT, SegmentTree
from quorate.backup.restic.segments import TABLE_SUFFIX, Manifest
from quorate.backup.restic.store import MANIFEST, META
from quorate.fuse import Fopen, Reply, Request, replies, requests
from quorate.guests.qemu.disk_view.disk import Disk, Range

_META_NODE: Final = 3
_PIECE: Final = 512 << 10
"""What restic reads at a time. A segment is kept in such pieces, so that a reply needs no further copy."""


def read_segment(disk: Disk, extent: Range, *, release: bool = False) -> tuple[list[bytes], int]:
    """Return a segment in pieces of `_PIECE` bytes, and its checksum. Raises ViewError."""
    pieces, parts, room, checksum = [], [], _PIECE, 0
    for _, length, data in disk.read([extent], release=release):
        rest = memoryview(bytes(length)) if data is None else data
        checksum = zlib.crc32(rest, checksum)
        while rest:
            parts.append(bytes(rest[:room]))
            rest, room = rest[room:], room - len(parts[-1])
            if not room:
                pieces.append(b"".join(parts))
                parts, room = [], _PIECE
    return [*pieces, b"".join(parts)], checksum


class SourceTree(SegmentTree):
    def __init__(self, manifest: Manifest, disks: Mapping[str, Disk], configs: Mapping[str, bytes]) -> None:
        super().__init__(manifest)
        self._disks, self._files = disks, {**configs, MANIFEST: manifest.to_bytes()}
        self._meta = dict(enumerate((*self._files, *(key + TABLE_SUFFIX for key in disks)), _META_NODE + 1))
        self._unread = {
            key: bytearray(map(manifest.time.__eq__, table.times)) for key, table in manifest.tables.items()
        }
        self._open: dict[int, list[bytes]] = {}
        self._handles = count(1)

    def check_complete(self, saved_files: int) -> None:
        """Raise BackupError unless restic has saved all files, and opened each changed segment."""
        expected = len(self._meta) + sum(
            len(each.times) - each.times.count(0) for each in self.manifest.tables.values()
        )
        if (skipped := sum(each.count(1) for each in self._unread.values())) or saved_files != expected:
            raise BackupError(
                f"restic has saved {saved_files} of {expected} files, and skipped {skipped} changed ones"
            )

    def children(self, node: int) -> Mapping[bytes, int]:
        if node == _META_NODE:
            return {name.encode(): number for number, name in self._meta.items()}
        return (
            {**super().children(node), META.encode(): _META_NODE} if node == ROOT else super().children(node)
        )

    def file(self, node: int) -> tuple[int, int] | None:
        if (name := self._meta.get(node)) is None:
            return super().file(node)
        if name in self._files:
            return len(self._files[name]), self.manifest.time
        return 8 * len(self.manifest.tables[name.removesuffix(TABLE_SUFFIX)].times), self.manifest.time

    def open(self, request: Request, body: requests.OpenIn) -> Reply:
        self._open[handle := next(self._handles)] = []
        return replies.open_out(handle, Fopen.DIRECT_IO)

    def read(self, request: Request, body: requests.ReadIn) -> Reply:
        if not (pieces := self._open[body.fh]):
            pieces += self._load(request.nodeid)
        first, skip = divmod(body.offset, _PIECE)
        return b"".join(pieces[first : -(-(body.offset + body.size) // _PIECE)])[skip : skip + body.size]

    def release(self, request: Request, body: requests.ReleaseIn) -> Reply:
        del self._open[body.fh]
        return b""

    def _load(self, node: int) -> list[bytes]:
        if (segment := self.segment(node)) is None:
            name = self._meta[node]
            content = (
                self._files[name] if name in self._files else self._table(name.removesuffix(TABLE_SUFFIX))
            )
            return [content[at : at + _PIECE] for at in range(0, len(content), _PIECE)]
        key, index = segment
        self._unread[key][index] = 0
        return self._read(key, index, release=True)

    def _table(self, key: str) -> bytes:
        """restic gets here last, but another of its threads may still be about to read a segment."""
        index = -1
        while (index := self._unread[key].find(1, index + 1)) >= 0:
            self._read(key, index, release=False)
        return self.manifest.tables[key].to_bytes()

    def _read(self, key: str, index: int, *, release: bool) -> list[bytes]:
        table = self.manifest.tables[key]
        pieces, table.checksums[index] = read_segment(self._disks[key], table.extent(index), release=release)
        return pieces
