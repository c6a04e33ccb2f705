"""Reads the journal: acknowledged changes that the database may not have yet (``config.db-changes``).

The daemon, the check and the backups all read it here, so that they agree on the database's content.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from quorate.configdb.parts import CHANGES
from quorate.configdb.rows import Row, RowBatch

HEAD: Final = struct.Struct("<II")
"""Length of what follows, CRC-32 of it."""
STATE: Final = struct.Struct("<qII")
ROW: Final = struct.Struct("<BqqqIIBII")
DELETED: Final = struct.Struct("<Bq")
WITHOUT_DATA, WITH_DATA, GONE = 0, 1, 2


class State(NamedTuple):
    """What the root row says: one change leads from one of these to the next."""

    version: int
    writer: int
    mtime: int

    @classmethod
    def of(cls, root: Row) -> State:
        return cls(root.version, root.writer & 0xFFFFFFFF, root.mtime & 0xFFFFFFFF)


class Record(NamedTuple):
    """Changes that were appended together, and the state that they follow."""

    before: State
    batch: RowBatch
    after: State


def unpack(content: bytes) -> Iterator[Record]:
    """All whole records from the beginning; whatever follows the first that is not is left out."""
    place = 0
    while place + HEAD.size <= len(content):
        size, checksum = HEAD.unpack_from(content, place)
        body = content[place + HEAD.size : place + HEAD.size + size]
        if len(body) != size or zlib.crc32(body) != checksum:
            return
        try:
            record = _record(body)
        except struct.error:
            return
        if record is None:
            return
        yield record
        place += HEAD.size + size


def _record(body: bytes) -> Record | None:
    before = State(*STATE.unpack_from(body))
    place = STATE.size
    deletes: list[int] = []
    rows: list[Row] = []
    after: State | None = None
    while place < len(body):
        if body[place] == GONE:
            deletes.append(DELETED.unpack_from(body, place)[1])
            place += DELETED.size
            continue
        kind, inode, parent, version, writer, mtime, type_, name_size, size = ROW.unpack_from(body, place)
        place += ROW.size
        name = body[place : place + name_size]
        place += name_size
        data = body[place : place + size] if kind == WITH_DATA else None
        place += size
        row = Row(inode, parent, version, writer, mtime, type_, name, data)
        rows.append(row)
        if inode == 0:
            after = State.of(row)
    return None if after is None else Record(before, RowBatch(tuple(deletes), tuple(rows)), after)


def following(state: State, files: Iterable[Iterable[Record]]) -> tuple[dict[int, Row | None], int, bool]:
    """What has to be done to a database in ``state``: rows by inode, None for those to delete.

    Also of how many records, and whether there are later ones that do not follow: of another database, or
    behind a state that was taken over and never stored, so that nobody was told of them.
    """
    chains = [records for records in map(list, files) if records]
    chains.sort(key=lambda records: records[0].before.version)
    wanted: dict[int, Row | None] = {}
    used = 0
    for record in (record for records in chains for record in records):
        if record.after.version <= state.version:
            continue
        if record.before != state:
            return wanted, used, True
        wanted.update(dict.fromkeys(record.batch.deletes))
        wanted.update((row.inode, row) for row in record.batch.rows)
        state = record.after
        used += 1
    return wanted, used, False


class Left(NamedTuple):
    """What a killed daemon had answered and not yet stored."""

    changes: dict[int, Row | None]
    """By inode; None: to be deleted."""
    records: int
    gap: bool
    """There are others, which do not follow the database's state."""

    def added_to(self, rows: list[Row]) -> list[Row]:
        if not self.changes:
            return rows
        whole = {row.inode: row for row in rows if row.inode not in self.changes}
        whole.update((inode, row) for inode, row in self.changes.items() if row is not None)
        return [whole[inode] for inode in sorted(whole)]


def read_journal(database: Path) -> list[list[Record]]:
    """Return the records of each file. Raises OSError.

    While a daemon runs, call this before reading the database: it empties a file only after the commit.
    """
    found = []
    for suffix in CHANGES:
        with suppress(FileNotFoundError):
            found.append(list(unpack(Path(f"{database}{suffix}").read_bytes())))
    return found


def left_after(root: Sequence[object] | None, files: Iterable[Iterable[Record]]) -> Left:
    """Return the changes that follow a database with this root row, whose values may be of any type."""
    if root is None:
        return Left(*following(State(0, 0, 0), files))
    numbers = [value for value in root[:6] if type(value) is int]
    if len(numbers) < 6:
        return Left({}, 0, False)  # the loader reports the fault
    version, writer, mtime = numbers[2:5]
    return Left(*following(State(version, writer & 0xFFFFFFFF, mtime & 0xFFFFFFFF), files))


def left_beside(database: Path, rows: list[Row]) -> Left:
    """What belongs to these ``rows`` of ``database``, whose values may be of any type. Raises OSError."""
    return left_after(next((row for row in rows if row.inode == 0), None), read_journal(database))
