"""Flushes volumes to stable storage in small steps, to distinguish slow storage from hanging storage.

A single fsync of a large image can take an hour without reporting any progress.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from quorate.base.durable import sync_directory
from quorate.base.process.syscalls import check_result, libc
from quorate.storage.stall import BackgroundSteps

WINDOW: Final = 16 << 20
"""Bytes per step: within the stall timeout, storage as slow as 60 KiB/s still shows progress."""
SYNCFS_TIMEOUT: Final = 3600.0
"""A directory tree is flushed by one call, which reports no progress."""

_WAIT_BEFORE, _WRITE, _WAIT_AFTER = 1, 2, 4


def flush_volume(path: Path) -> None:
    """Flush a file or an empty directory, its directory entry, and the entry of that directory.

    Raises OSError, StalledError.
    """
    BackgroundSteps(_open_and_flush(path)).wait(f"flushing '{path}'")


def confirm_flushed(path: Path) -> None:
    """Flush an image or device that its writer has flushed before, at a cost independent of its size.

    It takes one step, so a lot of cached data looks like a stall. Raises OSError, StalledError.
    """
    BackgroundSteps(_fsync_at_once(path)).wait(f"flushing '{path}'")


def flush_tree(path: Path) -> None:
    """Flush a directory with everything below it. Raises OSError, StalledError."""
    BackgroundSteps(_sync_file_system(path)).wait(f"flushing '{path}'", SYNCFS_TIMEOUT)


def flush_open_file(fd: int, path: Path) -> None:
    """Like `flush_volume`, and also report every write error that occurred since ``fd`` was opened."""
    BackgroundSteps(_flush(os.dup(fd), path)).wait(f"flushing '{path}'")


def flush_device(path: Path) -> None:
    """Flush a block device. Raises OSError, StalledError."""
    BackgroundSteps(_open_and_flush_device(path)).wait(f"flushing '{path}'")


def flush_open_device(fd: int, path: Path) -> None:
    """Like `flush_device`, and also report every write error that occurred since ``fd`` was opened."""
    BackgroundSteps(_flush_data(os.dup(fd))).wait(f"flushing '{path}'")


def write_back_in_background(fd: int) -> BackgroundSteps:
    """Start writing out a file's cached data, one step per window."""
    return BackgroundSteps(_write_back_and_close(os.dup(fd)))


def limit_dirty_data(fd: int) -> None:
    """Wait for the write-back that the previous call started, and start the next. Raises OSError."""
    check_result(libc.sync_file_range(fd, 0, 0, _WAIT_BEFORE | _WRITE))


def flush_directory(directory: Path) -> None:
    """Flush the entries of a directory. Raises OSError."""
    try:
        sync_directory(directory)
    except OSError as err:
        if err.errno != errno.EINVAL:  # some network file systems have no fsync for directories
            raise


def _open_and_flush(path: Path) -> Iterator[None]:
    if path.is_dir():
        yield from map(flush_directory, (path, path.parent, path.parent.parent))
    else:
        yield from _flush(os.open(path, os.O_RDONLY), path)


def _fsync_at_once(path: Path) -> Iterator[None]:
    fd = os.open(path, os.O_RDONLY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)
    for directory in (path.parent, path.parent.parent) if path.is_file() else ():
        yield
        flush_directory(directory)


def _open_and_flush_device(path: Path) -> Iterator[None]:
    yield from _flush_data(os.open(path, os.O_RDONLY))


def _flush_data(fd: int) -> Iterator[None]:
    try:
        yield from _write_back(fd)
        os.fsync(fd)
    finally:
        os.close(fd)


def _flush(fd: int, path: Path) -> Iterator[None]:
    yield from _flush_data(fd)
    for directory in (path.parent, path.parent.parent):
        yield
        flush_directory(directory)


def _write_back_and_close(fd: int) -> Iterator[None]:
    try:
        yield from _write_back(fd)
    finally:
        os.close(fd)


def _write_back(fd: int) -> Iterator[None]:
    # Neither fstat nor SEEK_DATA: on NFS, both first write out the whole file
    for offset in range(0, os.lseek(fd, 0, os.SEEK_END), WINDOW):
        check_result(libc.sync_file_range(fd, offset, WINDOW, _WAIT_BEFORE | _WRITE | _WAIT_AFTER))
        yield


def _sync_file_system(path: Path) -> Iterator[None]:
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        check_result(libc.syncfs(fd))
    finally:
        os.close(fd)
    yield
