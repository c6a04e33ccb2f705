"""Rows of the database's one table, and batches of them. Pure."""

from __future__ import annotations

from typing import NamedTuple


class Row(NamedTuple):
    """One row of table ``tree``, columns in the table's order."""

    inode: int
    parent: int
    version: int
    writer: int
    mtime: int
    type: int
    name: bytes
    data: bytes | None


class RowBatch(NamedTuple):
    """What one transaction does: delete these inodes, insert or replace these rows. No inode is in both."""

    deletes: tuple[int, ...] = ()
    rows: tuple[Row, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.deletes or self.rows)
