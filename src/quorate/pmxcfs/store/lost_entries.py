"""What this node loses by taking over another node's state goes into the backup directory first (W24)."""

from __future__ import annotations

import io
import os
import tarfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from quorate.configdb import files
from quorate.pmxcfs.dfsm.effects import LostEntries
from quorate.pmxcfs.tree.takeover import LostEntry

PREFIX: Final = files.REPLACED_PREFIX
OUTDATED_PREFIX: Final = "outdated-"
"""Old versions replaced after downtime. They have their own, smaller retention, so that a few restarts do not
evict archives of unique data."""
SUFFIX: Final = files.REPLACED_SUFFIX
KEEP: Final = files.KEEP
KEEP_OUTDATED: Final = 2
SMALL: Final = 8 << 20
"""Bytes up to which an archive is worth compressing: the database waits for it, and 100 MiB take four seconds
instead of a fifth of one."""


def save_replaced(directory: Path, lost: LostEntries, now: int) -> Path:
    """Keep what the cluster's state replaces on this node, as `save_lost` does."""
    return save_lost(directory, lost.entries, now, prefix=PREFIX if lost.diverged else OUTDATED_PREFIX)


def save_lost(directory: Path, lost: Sequence[LostEntry], now: int, *, prefix: str = PREFIX) -> Path:
    """Write one private archive, or nothing; returns its path. Raises OSError."""
    level = 1 if sum(len(entry.data or b"") for entry in lost) <= SMALL else 0
    with (
        files.new_private(directory, prefix, now, SUFFIX) as new,
        tarfile.open(fileobj=new.file, mode="w:gz", compresslevel=level) as archive,
    ):
        for entry in lost:
            archive.addfile(_header(entry), io.BytesIO(entry.data or b""))
    keep = KEEP_OUTDATED if prefix == OUTDATED_PREFIX else KEEP
    files.prune(directory, prefix, SUFFIX, keep, made=new.path)
    return new.path


def summary(effect: LostEntries) -> str:
    """What is lost, in a few words."""
    paths = [os.fsdecode(entry.path) for entry in effect.entries[:5]]
    more = len(effect.entries) - len(paths)
    return ", ".join(paths) + (f" and {more} more" if more > 0 else "")


def _header(entry: LostEntry) -> tarfile.TarInfo:
    header = tarfile.TarInfo(os.fsdecode(entry.path))
    header.mtime = entry.mtime
    header.mode = 0o600
    if entry.data is None:
        header.type = tarfile.DIRTYPE
        header.mode = 0o700
    else:
        header.size = len(entry.data)
    header.pax_headers = {"QUORATE.version": str(entry.version), "QUORATE.writer": str(entry.writer)}
    return header
