"""Saves the files in a journal that does not fit its database, before the journal is emptied."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from quorate.configdb.journal import read_journal
from quorate.configdb.rows import Row
from quorate.pmxcfs.store.lost_entries import save_lost
from quorate.pmxcfs.tree.entry import DIRECTORY
from quorate.pmxcfs.tree.takeover import LostEntry

PREFIX: Final = "journal-"
MAX_DEPTH: Final = 256
"""Rows of two histories can form a cycle."""


def save_dropped(database: Path, rows: list[Row], directory: Path, now: int) -> Path | None:
    """Archive the journal's entries that ``rows`` lack; None if there are none. Raises OSError.

    Versions alone cannot tell: a program that ignores the journal reuses them for its own changes.
    """
    latest: dict[int, Row | None] = {}
    chains = sorted(filter(None, read_journal(database)), key=lambda records: records[0].before.version)
    for record in (record for records in chains for record in records):
        latest.update(dict.fromkeys(record.batch.deletes))
        latest.update((row.inode, row) for row in record.batch.rows)
    journaled = {inode: row for inode, row in latest.items() if inode and row is not None}
    present = {row.inode: row for row in rows}
    dropped = [row for inode, row in journaled.items() if _content(row) != _content(present.get(inode))]
    if not dropped:
        return None
    known = {**present, **journaled}
    return save_lost(directory, [_entry(row, known) for row in dropped], now, prefix=PREFIX)


def _content(row: Row | None) -> tuple[int, bytes, bytes] | None:
    return None if row is None else (row.parent, row.name, row.data or b"")


def _entry(row: Row, known: Mapping[int, Row]) -> LostEntry:
    data = None if row.type == DIRECTORY else row.data or b""
    return LostEntry(_path(row, known), row.type, row.version, row.writer, row.mtime, data, True)


def _path(row: Row, known: Mapping[int, Row]) -> bytes:
    names = [row.name]
    while row.parent:
        parent = known.get(row.parent)
        if parent is None or parent.type != DIRECTORY or not _is_name(parent.name) or len(names) > MAX_DEPTH:
            names.append(f"inode-{row.parent}".encode())
            break
        row = parent
        names.append(row.name)
    return b"/".join(reversed(names))


def _is_name(name: object) -> bool:
    """The database's rows have not been checked yet."""
    return isinstance(name, bytes) and name not in (b"", b".", b"..") and not {*name} & {*b"/\0"}
