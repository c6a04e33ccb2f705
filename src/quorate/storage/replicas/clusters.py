"""Sets of 64 KiB clusters of a disk, as ascending byte ranges. Pure."""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Iterator
from typing import Final

CLUSTER: Final = 64 << 10
ZEROS: Final = bytes(CLUSTER)
MAX_RANGES: Final = 100_000
"""Bounds memory and the size of records. Beyond it `covering` also includes the smallest gaps."""

Range = tuple[int, int]
"""Start and end in bytes."""
Ranges = tuple[Range, ...]
"""Ascending, disjoint and aligned to clusters."""


def covering(ranges: Iterable[Range]) -> Ranges:
    """Return a set that includes all of ``ranges``, which must ascend by their start."""
    merged: list[Range] = []
    gap = 0
    for first, last in ranges:
        if last > first:
            _append(merged, first - first % CLUSTER, round_up(last), gap)
        while len(merged) > MAX_RANGES:
            gap = 2 * gap or CLUSTER
            finer, merged = merged, []
            for start, end in finer:
                _append(merged, start, end, gap)
    return tuple(merged)


def union(*sets: Ranges) -> Ranges:
    """Return a set that includes all of ``sets``."""
    return covering(heapq.merge(*sets))


def intersection(left: Ranges, right: Ranges) -> Ranges:
    return difference(left, difference(left, right))


def difference(left: Ranges, right: Ranges) -> Ranges:
    result, index = [], 0
    for start, end in left:
        while index < len(right) and right[index][0] < end:
            low, high = right[index]
            if low > start:
                result.append((start, low))
            start = max(start, high)
            if high > end:
                break
            index += 1
        if start < end:
            result.append((start, end))
    return tuple(result)


def whole(size: int) -> Ranges:
    """Return all clusters of a disk."""
    return covering([(0, size)])


def total(ranges: Ranges) -> int:
    """Return the number of bytes in a set."""
    return sum(end - start for start, end in ranges)


def offsets(ranges: Iterable[Range]) -> Iterator[int]:
    """Yield the start of each cluster."""
    for start, end in ranges:
        yield from range(start, end, CLUSTER)


def batches(ranges: Ranges, limit: int) -> Iterator[Ranges]:
    """Split a set into parts of at most ``limit`` bytes, which must be whole clusters."""
    batch: list[Range] = []
    room = limit
    for start, end in ranges:
        while start < end:
            length = min(room, end - start)
            batch.append((start, start + length))
            start, room = start + length, room - length
            if not room:
                yield tuple(batch)
                batch, room = [], limit
    if batch:
        yield tuple(batch)


def round_up(size: int) -> int:
    return -(-size // CLUSTER) * CLUSTER


def encode_ranges(ranges: Ranges) -> list[int]:
    """Return the lengths, in clusters, of the first gap, the first range, the second gap and so on."""
    lengths, position = [], 0
    for start, end in ranges:
        lengths += [(start - position) // CLUSTER, (end - start) // CLUSTER]
        position = end
    return lengths


def decode_ranges(lengths: object) -> Ranges:
    """Invert `encode_ranges`. Raises ValueError."""
    if not isinstance(lengths, list) or len(lengths) % 2 or any(type(n) is not int or n < 0 for n in lengths):
        raise ValueError("invalid list of clusters")
    ranges, position = [], 0
    for gap, length in zip(lengths[::2], lengths[1::2], strict=True):
        start = position + gap * CLUSTER
        position = start + length * CLUSTER
        ranges.append((start, position))
    return tuple(ranges)


def _append(merged: list[Range], start: int, end: int, gap: int) -> None:
    if merged and start <= merged[-1][1] + gap:
        merged[-1] = (merged[-1][0], max(end, merged[-1][1]))
    else:
        merged.append((start, end))
