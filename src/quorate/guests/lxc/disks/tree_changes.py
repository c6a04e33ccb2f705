"""Finds the files of a running container that changed since a copy began, whatever their mtime says.

rsync skips a file whose size and mtime are those of its copy. A program can keep both, and a rename can
put another such file in its place. No program can keep the inode number and the ctime. Raises OSError.
"""

from __future__ import annotations

import errno
import hashlib
import os
import time
from collections.abc import Callable, Iterator
from dataclasses import field
from typing import Final

from quorate.base.dataclass import dataclass

LARGE_FILE: Final = 32 << 20
"""Bytes from which a file is updated in place: a second copy would cost time, and might not fit."""
CLOCK_SLACK: Final = 1_000_000_000
"""Nanoseconds; two changes this close together can get the same ctime."""

_INODE_SPACE: Final = 16 << 10
"""A new ext4 has one inode for this many bytes."""
_CHANGED_MEANWHILE: Final = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)


@dataclass(slots=True)
class TreeState:
    """The regular files of a tree before a copy, as hashes that can be stored: about 100 bytes for each."""

    started: int
    finished: int = 0
    """When that copy ended, in nanoseconds of Unix time like ``started``."""
    versions: set[int] = field(default_factory=set)
    large: set[int] = field(default_factory=set)
    allocated: int = 0
    """Bytes that the files take here."""
    largest: int = 0
    """Bytes that they can take elsewhere, without compression and holes."""

    def common(self, other: TreeState) -> TreeState:
        """Return the state of the files that are the same in both."""
        return TreeState(
            self.started, self.finished, self.versions & other.versions, self.large & other.large
        )


@dataclass(slots=True)
class Changes:
    """Relative paths of changed files that need more than rsync's usual comparison."""

    in_place: list[bytes] = field(default_factory=list)
    """Large files with a single name, before and now."""
    hidden: list[bytes] = field(default_factory=list)
    """Their size and mtime may be those of the copy."""


def scan(
    root: int, before: TreeState | None, on_directory: Callable[[], None], taken: int = 0
) -> tuple[TreeState, Changes]:
    """Return the state of the tree below the open directory ``root``, and its changes since ``before``.

    Flush the file system between the scan and the copy: a write through a memory mapping updates the ctime
    only if its page was clean. ``taken``: for a snapshot, a time before it, like `TreeState.started`.
    """
    state, changes = TreeState(taken or time.time_ns()), Changes()
    for path, status in _files(b"/proc/self/fd/%d/" % root, on_directory):
        digest = hashlib.blake2b(b"%d %s" % (status.st_ino, path), digest_size=8).digest()
        identity = int.from_bytes(digest, signed=True)
        version = identity ^ (status.st_ctime_ns % (1 << 63))
        state.allocated += status.st_blocks * 512
        state.largest += max(status.st_size, _INODE_SPACE)
        is_large = status.st_size >= LARGE_FILE and status.st_nlink == 1
        if is_large:
            state.large.add(identity)
        if status.st_ctime_ns < state.started - CLOCK_SLACK:
            state.versions.add(version)
        if before is None or version in before.versions:
            continue
        if is_large and identity in before.large:
            changes.in_place.append(path)
        elif not before.finished < status.st_mtime_ns <= status.st_ctime_ns:
            changes.hidden.append(path)
    return state, changes


def _files(root: bytes, on_directory: Callable[[], None]) -> Iterator[tuple[bytes, os.stat_result]]:
    """A file that is missed here counts as changed next time."""
    directories = [root]
    while directories:
        on_directory()
        try:
            with os.scandir(directories.pop()) as entries:
                for entry in entries:
                    if entry.is_dir(follow_symlinks=False):
                        directories.append(entry.path)
                    elif entry.is_file(follow_symlinks=False) and (status := _status(entry)) is not None:
                        yield entry.path[len(root) :], status
        except OSError as err:
            if err.errno not in _CHANGED_MEANWHILE:
                raise


def _status(entry: os.DirEntry[bytes]) -> os.stat_result | None:
    try:
        return entry.stat(follow_symlinks=False)
    except FileNotFoundError:
        return None
