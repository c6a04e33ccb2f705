"""The cluster log of this node: new entries, entries of others, the state for synchronisation, the JSON text.

Pure: times and process ids are handed in (status 2).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from quorate.pmxcfs.base.jsontext import escaped, escaped_message
from quorate.pmxcfs.status.logentry import MAX_PRIORITY, Entry, digest, pack, parse
from quorate.pmxcfs.status.logring import (
    MERGE_LIMIT,
    Identity,
    Packed,
    Ring,
    is_ahead,
    merge,
    room_of,
)

SHOWN: Final = 50
"""Entries in ``.clusterlog``, and the default limit for queries."""


class Kept(NamedTuple):
    """A log entry; ``dated`` is a copy with the timestamp used for sorting."""

    dated: Entry
    entry: Entry
    packed: bytes


class ClusterLog:
    """The newest entries, as many as a ring of the format holds.

    No entry is rejected for its timestamp: a clock that was once ahead must not silence its node until that
    date. Future-dated entries are sorted by arrival time.
    """

    def __init__(self) -> None:
        self._uid = 0
        self._kept: list[Kept] = []
        """Newest first, on every node alike, though each has its own entries before the others."""
        self._known: set[Identity] = set()
        self._room = 0

    @property
    def entries(self) -> list[Entry]:
        """Newest first."""
        return [kept.entry for kept in self._kept]

    def new(
        self, *, node: bytes, ident: bytes, tag: bytes, pid: int, priority: int, time: int, message: bytes
    ) -> bytes | None:
        """Make an entry of this node and insert it. Returns it packed for the broadcast.

        None when nothing is logged: a priority above 7.
        """
        if not 0 <= priority <= MAX_PRIORITY:
            return None
        self._uid = (self._uid + 1) & 0xFFFFFFFF
        packed = pack(
            uid=self._uid,
            time=time,
            pid=pid,
            priority=priority,
            node=node,
            ident=ident,
            tag=tag,
            message=message,
        )
        self.insert(packed, time)
        return packed

    def insert(self, packed: bytes, now: int) -> bool:
        """Insert an own or received entry unless it is there already; raises EntryError if malformed."""
        entry = parse(packed)
        if entry.identity in self._known:
            return False
        dated = entry._replace(time=now) if is_ahead(entry.time, now) else entry
        if self._kept and is_ahead(self._kept[0].dated.time, now):
            self._date_anew(now)
        place = 0
        while place < len(self._kept) and self._kept[place].dated.identity > dated.identity:
            place += 1
        self._kept.insert(place, Kept(dated, entry, packed))
        self._known.add(entry.identity)
        self._room += room_of(entry)
        while self._room > MERGE_LIMIT:
            oldest = self._kept.pop().entry
            self._known.discard(oldest.identity)
            self._room -= room_of(oldest)
        return True

    def state(self) -> bytes:
        """The log as a ring for the other nodes, in the order of the format."""
        return bytes(Ring.of(Packed(kept.entry, kept.packed) for kept in self._kept).data)

    def merge(self, rings: Sequence[Ring], now: int) -> None:
        """Become the merge of these states (status 2.7), and keep what was logged since the own one."""
        before = self._kept
        dates = {kept.entry.identity: kept.dated.time for kept in before}
        given = {visit.entry.identity for ring in rings for visit in ring.walk()}
        self._kept = []
        for entry, packed in merge(rings, now):
            ahead = is_ahead(entry.time, now)
            date = dates.get(entry.identity, 0) if ahead else entry.time
            self._kept.append(Kept(entry._replace(time=date), entry, packed))
        self._kept.sort(key=_place, reverse=True)
        self._known = {kept.entry.identity for kept in self._kept}
        self._room = sum(room_of(kept.entry) for kept in self._kept)
        for kept in reversed(before):
            if kept.entry.identity not in given:
                self.insert(kept.packed, now)

    def _date_anew(self, now: int) -> None:
        """Re-sort future-dated entries after the local clock was set back."""
        for place, kept in enumerate(self._kept):
            if is_ahead(kept.dated.time, now):
                self._kept[place] = kept._replace(dated=kept.dated._replace(time=now))
        self._kept.sort(key=_place, reverse=True)

    def json(self, *, user: bytes = b"", maximum: int = SHOWN) -> bytes:
        """The newest entries as text, newest first (status 2.8); ``user`` empty: those of all users."""
        wanted = digest(user + b"\0") if user else None
        found = (kept.entry for kept in self._kept if wanted is None or kept.entry.ident_digest == wanted)
        return to_text(found, maximum)


def _place(kept: Kept) -> Identity:
    return kept.dated.identity


def to_text(entries: Iterable[Entry], maximum: int) -> bytes:
    """The first ``maximum`` entries as JSON."""
    lines = [_line(entry) for entry, _ in zip(entries, range(maximum), strict=False)]
    return b'{\n"data": [\n' + b",\n".join(lines) + (b"\n" if lines else b"") + b"]\n}\n"


def _line(entry: Entry) -> bytes:
    return (
        b'{"uid": %d, "time": %d, "pri": %d, "tag": "%b", "pid": %d, "node": "%b", "user": "%b", "msg": "%b"}'
        % (
            entry.uid,
            entry.time,
            entry.priority,
            escaped(entry.tag),
            entry.pid,
            escaped(entry.node),
            escaped(entry.ident),
            escaped_message(entry.message),
        )
    )
