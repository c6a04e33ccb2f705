"""The ring that holds the cluster log and travels as a state: insert, walk, sort, merge (status 2.4-2.7).

A ring from another node is checked at every step: what does not hold together ends its walk.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from quorate.pmxcfs.status.logentry import MAX_ENTRY, OVERHEAD, Entry, EntryError, parse, signed, sort_key

RING_SIZE: Final = 131072
MIN_RING_SIZE: Final = 40960
FIRST: Final = 8
"""Position of the first entry: behind the ring's size and the position of the newest entry."""
MERGE_LIMIT: Final = RING_SIZE - FIRST - MAX_ENTRY
"""A merge ends when it has taken this many bytes."""
AHEAD_SECONDS: Final = 86400

Identity = tuple[int, int, int]


class Packed(NamedTuple):
    """An entry and its bytes."""

    entry: Entry
    packed: bytes


_U32: Final = struct.Struct("<I")
_LINKS: Final = struct.Struct("<II")


class Visit(NamedTuple):
    """One step of a walk."""

    position: int
    prev: int
    next: int
    entry: Entry
    last: bool
    """The walk stops here although there is a ``prev``: what it points to was overwritten."""


class Ring:
    """Entries in a circle of fixed size; the newest overwrite the oldest."""

    __slots__ = ("data",)

    def __init__(self, size: int = RING_SIZE) -> None:
        self.data = bytearray(max(size, MIN_RING_SIZE))
        _U32.pack_into(self.data, 0, len(self.data))

    @classmethod
    def received(cls, state: bytes) -> Ring | None:
        """Wrap a peer's ring; return None if it is too short or its size field is wrong."""
        if len(state) <= FIRST or _U32.unpack_from(state)[0] != len(state):
            return None
        ring = cls.__new__(cls)
        ring.data = bytearray(state)
        return ring

    @classmethod
    def of(cls, entries: Iterable[Packed], size: int = RING_SIZE) -> Ring:
        """A ring of these, in order."""
        ring = cls(size)
        for item in reversed(in_order(entries)):
            ring.insert(item.packed)
        return ring

    @property
    def newest(self) -> int:
        """Position of the newest entry, 0 when empty."""
        return int(_U32.unpack_from(self.data, 4)[0])

    def insert(self, packed: bytes) -> None:
        """Append a packed entry."""
        size = len(packed)
        assert OVERHEAD < size <= MAX_ENTRY
        newest = self.newest
        taken = -(-size // 8) * 8
        position = int(_LINKS.unpack_from(self.data, newest)[1]) if newest else FIRST
        if position + taken >= len(self.data):
            position = FIRST
        _LINKS.pack_into(self.data, position, newest, position + taken)
        self.data[position + 8 : position + size] = packed[8:]
        _U32.pack_into(self.data, 4, position)

    def walk(self) -> Iterator[Visit]:
        """From the newest entry to the oldest that is still whole. Ends at the first fault."""
        head = position = self.newest
        for _ in range(len(self.data) // OVERHEAD):  # bounded, in case the links form a cycle
            if position == 0 or head < position <= head + MAX_ENTRY:
                return
            try:
                entry = parse(self.data, position, exact=False)
            except EntryError:
                return
            prev, after = _LINKS.unpack_from(self.data, position)
            if position < FIRST or after != position + -(-entry.size // 8) * 8:
                return
            overwritten = position < prev <= head
            yield Visit(position, prev, after, entry, overwritten)
            if overwritten:
                return
            position = prev

    def packed(self, visit: Visit) -> bytes:
        """The bytes of the visited entry."""
        return bytes(self.data[visit.position : visit.position + visit.entry.size])

    def sort(self) -> Ring:
        """A new ring of the same size with the same entries in order; an empty ring stays itself."""
        entries = [Packed(visit.entry, self.packed(visit)) for visit in self.walk()]
        return Ring.of(entries, len(self.data)) if entries else self


def merge(rings: Iterable[Ring], now: int) -> list[Packed]:
    """Merge the rings' entries, newest first, dropping the oldest that do not fit (status 2.7).

    Future-dated entries count as oldest; otherwise a wrong clock could fill the ring for years.
    """
    found: dict[Identity, Packed] = {}
    seen: list[bytearray] = []
    for ring in rings:
        if ring.data in seen:  # as all are when nobody has logged anything since the last synchronisation
            continue
        seen.append(ring.data)
        for visit in ring.walk():
            if visit.entry.time and visit.entry.identity not in found:
                found[visit.entry.identity] = Packed(visit.entry, ring.packed(visit))
    total = 0
    taken = []
    for item in sorted(in_order(found.values()), key=lambda item: is_ahead(item.entry.time, now)):
        taken.append(item)
        total += room_of(item.entry)
        if total >= MERGE_LIMIT:
            break
    return in_order(taken)


def is_ahead(time: int, now: int) -> bool:
    """Whether a date is further ahead of this node's clock than the clocks of a cluster ever differ."""
    return signed(time - now) > AHEAD_SECONDS


def room_of(entry: Entry) -> int:
    """Return the bytes that the entry occupies in a ring."""
    return -(-entry.size // 8) * 8


def in_order(items: Iterable[Packed]) -> list[Packed]:
    """Sort newest first in the format's order, independently of the input order.

    That order is cyclic for some node names, so the entries are presorted by identity.
    """
    fixed = sorted(items, key=lambda item: item.entry.identity, reverse=True)
    return sorted(fixed, key=lambda item: sort_key(item.entry), reverse=True)
