"""Backups of the database (core 3.9): made, verified by reading back, listed, kept in a bounded number."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Final, NamedTuple

from quorate.base.errors import QuorateError, raising
from quorate.configdb import files
from quorate.configdb.dump import DumpError, Summary, open_reader, read_summary, write_dump
from quorate.configdb.journal import read_journal
from quorate.configdb.usage_check import UnsafeReadError, require_safe_read

PREFIX: Final = "config-"
SUFFIX: Final = ".sql.gz"
ENCRYPTED: Final = ".enc"
"""Follows `SUFFIX` in the name of a dump that a backup job has encrypted."""
KEEP: Final = files.KEEP


class BackupError(QuorateError):
    """The database could not be saved; the text says why."""


class Backup(NamedTuple):
    path: Path
    time: int
    size: int
    """Bytes of the file."""


def create(
    database: Path,
    directory: Path,
    now: int,
    *,
    keep: int = KEEP,
    prefix: str = PREFIX,
    stopped: bool = False,
    started: Callable[[Path], None] = lambda path: None,
    removed: Callable[[Path], None] = lambda path: None,
) -> Path:
    """Save ``database`` as ``directory/config-TIME.sql.gz``, read it back, drop all but the newest ``keep``.

    Another ``prefix`` than ``config-`` makes a kind of its own, which is not listed.

    The daemon may run; ``stopped``: the caller holds its lock. ``started`` and ``removed`` are told which
    files are made and dropped. Raises BackupError; of a backup that could not be verified nothing stays.
    """
    try:
        if not stopped:
            require_safe_read(database)
        journal = read_journal(database)
        with (
            closing(open_reader(database)) as connection,
            files.new_private(directory, prefix, now, SUFFIX) as new,
        ):
            started(new.path)
            written = write_dump(connection, new.file, journal)
            new.file.flush()
            if read_summary(new.part) != written:
                raise BackupError(f"'{new.path}' does not hold what was read from '{database}'")
        for old in files.prune(directory, prefix, SUFFIX, keep, made=new.path):
            removed(old)
    except (OSError, sqlite3.Error, DumpError, UnsafeReadError, BackupError) as error:
        raise BackupError(f"unable to save '{database}': {error}") from error
    return new.path


def listed(directory: Path) -> list[Backup]:
    """All backups, oldest first. Raises OSError."""
    return [
        Backup(path, files.made_at(path, PREFIX, suffix), path.stat().st_size)
        for _, _, path, suffix in sorted(
            (*dated, suffix)
            for suffix in (SUFFIX, SUFFIX + ENCRYPTED)
            for dated in files.dated(directory, PREFIX, suffix)
        )
    ]


def find(directory: Path, name: str) -> Path:
    """The backup that ``name`` means: a path, a name in ``directory``, or ``latest``. Raises BackupError."""
    if name == "latest":
        try:
            found = listed(directory)
        except OSError as error:
            raise BackupError(f"unable to look into '{directory}': {error.strerror}") from error
        if not found:
            raise BackupError(f"there is no backup in '{directory}'; 'pmxcfs-backup create' makes one")
        return found[-1].path
    path = Path(name) if "/" in name else directory / name
    if not path.is_file():
        raise BackupError(f"there is no backup '{path}'; 'pmxcfs-backup list' shows what there is")
    return path


def summary(path: Path) -> Summary:
    """Read a backup to its end. Raises BackupError."""
    with raising(BackupError, DumpError):
        return read_summary(path)
