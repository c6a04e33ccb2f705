"""Finds the blocks of a zvol's snapshots that have data, or that differ, in the records of ``zfs send``.

By default an incremental stream frees every hole again, so the earlier snapshot's holes are remembered.
"""

from __future__ import annotations

import hashlib
import heapq
import os
import struct
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Final, NamedTuple

from quorate.base.records import Record
from quorate.node.host import Host
from quorate.storage.backends.zfs import datasets as zfs
from quorate.storage.backends.zfs.streams import RECORD_SIZE
from quorate.storage.names import StorageError
from quorate.storage.replicas import clusters
from quorate.storage.replicas.clusters import Range, Ranges
from quorate.storage.tools import run_tool

_BEGIN, _OBJECT, _FREE_OBJECTS, _WRITE, _FREE, _END = range(6)
_DATA_OBJECT: Final = 1
_MAX_PAYLOAD: Final = 16 << 20
"""ZFS's largest block."""


class Blocks(NamedTuple):
    """Exact byte ranges."""

    written: Ranges
    freed: Ranges


def data_ranges(host: Host, dataset: str, snapshot: str, what: str) -> Ranges:
    """Return the bytes outside which a snapshot reads as zeros. Unless they are known, it is read once."""
    guid, record = _guid(dataset, snapshot, what), _record(host, dataset)
    known = record.read_if_valid(lambda values: [(int(a), int(b)) for a, b in values["data"][guid]])
    if known is not None:
        return tuple(known)
    data = _read_stream([zfs.snapshot_path(dataset, snapshot)], host, what).written
    _remember(record, {guid: data})
    return data


def changed_ranges(host: Host, dataset: str, old: str, new: str, what: str) -> Ranges:
    """Return the clusters outside which two snapshots are equal."""
    before = data_ranges(host, dataset, old, what)
    blocks = _read_stream(["-i", *(zfs.snapshot_path(dataset, name) for name in (old, new))], host, what)
    after = _joined(heapq.merge(clusters.difference(before, blocks.freed), blocks.written))
    _remember(_record(host, dataset), {_guid(dataset, old, what): before, _guid(dataset, new, what): after})
    return clusters.union(blocks.written, clusters.intersection(before, blocks.freed))


def parse_blocks(read: Callable[[int], bytes]) -> Blocks:
    """Parse a zvol's stream that was sent without options. Raises ValueError."""
    found: dict[int, list[Range]] = {_WRITE: [], _FREE: []}
    while len(record := read(RECORD_SIZE)) == RECORD_SIZE:
        kind, payload, number = struct.unpack_from("=IIQ", record)
        if kind == _END:
            return Blocks(_joined(sorted(found[_WRITE])), _joined(sorted(found[_FREE])))
        if kind in found:
            start, length = struct.unpack_from("=QQ", record, 24 if kind == _WRITE else 16)
            payload, ranges = length if kind == _WRITE else 0, found[kind]
            if number == _DATA_OBJECT:
                is_next = bool(ranges) and ranges[-1][1] == start
                ranges.append((ranges.pop()[0] if is_next else start, start + length))
        elif kind == _OBJECT:
            payload = (struct.unpack_from("=I", record, 28)[0] + 7) & ~7
        elif kind not in (_BEGIN, _FREE_OBJECTS):
            raise ValueError(f"it has a record of the unknown type {kind}")
        if payload > _MAX_PAYLOAD or len(read(payload)) != payload:
            break
    raise ValueError("it is incomplete")


def _read_stream(arguments: list[str], host: Host, what: str) -> Blocks:
    (reader, writer), reads = os.pipe(), 0

    def parse() -> Blocks:
        def read(length: int) -> bytes:
            nonlocal reads
            reads += 1
            return stream.read(length)

        with os.fdopen(reader, "rb") as stream:
            return parse_blocks(read)

    def progress() -> int:
        host.clock.sleep(0)  # where the caller notices an interruption
        return reads

    with ThreadPoolExecutor(1) as pool:
        parsing = pool.submit(parse)
        try:
            run_tool(["zfs", "send", *arguments], what, timeout=None, stdout=writer, progress=progress)
        finally:
            os.close(writer)
        try:
            return parsing.result()
        except ValueError as err:
            raise StorageError(f"{what}: unable to read the stream of 'zfs send': {err}") from err


def _joined(ranges: Iterable[Range]) -> Ranges:
    joined: list[Range] = []
    for start, end in ranges:
        if joined and start <= joined[-1][1]:
            joined[-1] = (joined[-1][0], max(end, joined[-1][1]))
        else:
            joined.append((start, end))
    return tuple(joined)


def _guid(dataset: str, snapshot: str, what: str) -> str:
    return zfs.properties(zfs.snapshot_path(dataset, snapshot), "guid", what)["guid"]


def _remember(record: Record, data: dict[str, Ranges]) -> None:
    """A coarser map is still true: it only calls some holes data."""
    with suppress(StorageError):
        record.write({"data": {guid: clusters.covering(ranges) for guid, ranges in data.items()}})


def _record(host: Host, dataset: str) -> Record:
    name = hashlib.sha256(dataset.encode()).hexdigest()[:32]
    return Record(host.settings.at(f"/run/pve/zvol-maps/{name}"), StorageError, version=1, durable=False)
