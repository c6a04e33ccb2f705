"""Reads one disk of a view, in the only way that QEMU 7.2 answers correctly.

Its snapshot-access driver silently returns the guest's *current* data, or block status, for a request that
spans a cluster which was copied to the scratch file and one which was not. So every read is one aligned
cluster, and a range counts as zero only if the scratch file, checked afterwards, has nothing there either.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Iterable, Iterator
from typing import Final, NamedTuple, Protocol

from quorate.guests.qemu.disk_view.locks import ViewError
from quorate.storage.transfer.libnbd import READS_AS_ZERO, NbdClient, NbdError

CLUSTER: Final = 64 << 10
"""The unit of copy-before-write, of dirty bitmaps and of archives."""
BATCH: Final = 32 * CLUSTER
"""Bytes that are requested at once, and the size limit of a chunk with data."""
MAP_THRESHOLD: Final = 4 * CLUSTER
"""A shorter range is read without asking for its holes."""
RELEASE_BYTES: Final = 32 << 20
"""What has been read is trimmed in steps of this size."""

Range = tuple[int, int]
"""Start and end in bytes: multiples of `CLUSTER`, or the disk's size."""


class Chunk(NamedTuple):
    """A range of a disk. ``data`` None: known to be zeros. Data may be zeros too."""

    offset: int
    length: int
    data: memoryview | None
    """Valid only until the next chunk is requested."""


class Disk(Protocol):
    """One disk as it was at the cut. Methods raise ViewError."""

    size: int

    def read(self, ranges: Iterable[Range] | None = None, *, release: bool = True) -> Iterator[Chunk]:
        """Yield ascending ranges (None: the whole disk) without gaps. The consumer may block for any time.

        ``release``: free the scratch space of what was read, which cannot be read a second time then.
        """

    def keep_only(self, ranges: Iterable[Range]) -> None:
        """Give up all but these ascending ranges, so that the guest's other writes need no scratch space."""

    def data_ranges(self, ranges: Iterable[Range]) -> Iterator[Range]:
        """Yield the parts of these ascending ranges that are not known to be zeros."""


class NbdDisk:
    """A `Disk` behind an NBD export."""

    def __init__(
        self,
        client: NbdClient,
        check: Callable[[NbdError | None], None],
        *,
        scratch: int | None = None,
        size: int | None = None,
    ) -> None:
        """``check``: raises ViewError if what was just read cannot be trusted, or to explain an error.
        ``scratch``: the scratch file, if the export is a snapshot. ``size``: hide the rest of the export.
        """
        self._client, self._check, self._scratch = client, check, scratch
        self.size = client.size if size is None else min(size, client.size)

    def read(self, ranges: Iterable[Range] | None = None, *, release: bool = True) -> Iterator[Chunk]:
        buffer, done = bytearray(BATCH), (0, 0)
        try:
            for batch in _batches(self._segments([(0, self.size)] if ranges is None else ranges)):
                self._client.read_into(buffer, _requests(batch, BATCH if self._scratch is None else CLUSTER))
                self._check(None)
                data = memoryview(buffer)
                for start, end, has_data in batch:
                    yield Chunk(start, end - start, data[: end - start] if has_data else None)
                    data = data[end - start :] if has_data else data
                    if release:
                        done = self._release_some(done, start, end)
            self._trim(*done)
        except NbdError as err:
            self._check(err)  # it may know the cause
            raise ViewError(str(err)) from err

    def keep_only(self, ranges: Iterable[Range]) -> None:
        position = 0
        for start, end in (*ranges, (self.size, self.size)):
            self._trim(position, start)
            position = end

    def data_ranges(self, ranges: Iterable[Range]) -> Iterator[Range]:
        try:
            yield from ((start, end) for start, end, has_data in self._segments(ranges) if has_data)
        except NbdError as err:
            self._check(err)
            raise ViewError(str(err)) from err
        self._check(None)

    def _release_some(self, done: Range, start: int, end: int) -> Range:
        """Add a range to the one that waits to be trimmed; return what still waits."""
        if start == done[1] and done[1] - done[0] < RELEASE_BYTES:
            return done[0], end
        self._trim(*done)
        return start, end

    def _trim(self, start: int, end: int) -> None:
        if self._scratch is not None:
            self._client.trim(start, end)

    def _segments(self, ranges: Iterable[Range]) -> Iterator[tuple[int, int, bool]]:
        """Split the ranges into those that must be read (True) and those that are zeros."""
        for start, end in ranges:
            assert start % CLUSTER == 0
            assert end == self.size or (end % CLUSTER == 0 and end < self.size)
            position = start
            for first, last in self._zero_ranges(start, end) if end - start >= MAP_THRESHOLD else ():
                if position < first:
                    yield position, first, True
                yield first, last, False
                position = last
            if position < end:
                yield position, end, True

    def _zero_ranges(self, start: int, end: int) -> Iterator[Range]:
        while start < end:
            extents = self._client.extents(start, end)
            # All holes are checked before the first is yielded, and so before anything is trimmed
            yield from [
                hole
                for extent in extents
                if extent.flags & READS_AS_ZERO
                for hole in self._without_scratch_data(extent.start, extent.end)
            ]
            start = _round_up(extents[-1].end)

    def _without_scratch_data(self, start: int, end: int) -> Iterator[Range]:
        """Yield the whole clusters of a range that the scratch file does not hold."""
        while (start := _round_up(start)) < end:
            data = min(self._seek(start, os.SEEK_DATA), end)
            last = data if data == self.size else data - data % CLUSTER
            if start < last:
                yield start, last
            start = end if data == end else max(self._seek(data, os.SEEK_HOLE), data + 1)

    def _seek(self, offset: int, whence: int) -> int:
        if self._scratch is None:
            return self.size
        try:
            return os.lseek(self._scratch, offset, whence)
        except OSError as err:
            if err.errno == errno.ENXIO:
                return self.size
            raise ViewError(f"unable to examine the scratch file: {err.strerror}") from err


class MemoryDisk:
    """A `Disk` that is small enough to be copied at the cut."""

    def __init__(self, content: bytes) -> None:
        self._content = memoryview(content)
        self.size = len(content)

    def read(self, ranges: Iterable[Range] | None = None, *, release: bool = True) -> Iterator[Chunk]:
        for start, end in [(0, self.size)] if ranges is None else ranges:
            for offset in range(start, end, BATCH):
                data = self._content[offset : min(offset + BATCH, end)]
                yield Chunk(offset, len(data), data)

    def keep_only(self, ranges: Iterable[Range]) -> None:
        """Nothing is stored for later writes."""

    def data_ranges(self, ranges: Iterable[Range]) -> Iterator[Range]:
        return iter(ranges)


def _round_up(offset: int) -> int:
    return offset + -offset % CLUSTER


def _batches(segments: Iterable[tuple[int, int, bool]]) -> Iterator[list[tuple[int, int, bool]]]:
    """Group segments so that each group has at most `BATCH` bytes of data; a long hole ends its group."""
    batch: list[tuple[int, int, bool]] = []
    room = BATCH
    for start, end, has_data in segments:
        position = start
        while position < end:
            last = min(end, position + room) if has_data else end
            batch.append((position, last, has_data))
            room -= _round_up(last - position) if has_data else 0
            if room == 0 or last - position > BATCH:
                yield batch
                batch, room = [], BATCH
            position = last
    if batch:
        yield batch


def _requests(batch: Iterable[tuple[int, int, bool]], limit: int) -> list[tuple[int, int]]:
    return [
        (offset, min(limit, end - offset))
        for start, end, has_data in batch
        if has_data
        for offset in range(start, end, limit)
    ]
