"""Locks between processes of this node with flock(2), released when their holder exits."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from quorate.base.clock import Clock
from quorate.base.errors import QuorateError

POLL_SECONDS: Final = 0.05


class LockTimeoutError(QuorateError):
    """Another process holds the lock; the text names the file."""


def try_lock(fd: int) -> bool:
    """Lock an open file without blocking; return False if it is already locked.

    Raises OSError if the file system does not support locks.
    """
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def lock_within(
    fd: int, seconds: float, *, clock: Clock | None = None, waiting: Callable[[], None] | None = None
) -> bool:
    """Lock an open file; return False on timeout. ``waiting`` is called once, before the first sleep."""
    clock = clock or Clock()
    end = clock.monotonic() + seconds
    while not try_lock(fd):
        if clock.monotonic() >= end:
            return False
        if waiting is not None:
            waiting()
            waiting = None
        clock.sleep(POLL_SECONDS)
    return True


@contextmanager
def file_lock(
    path: Path,
    seconds: float,
    *,
    mode: int = 0o644,
    clock: Clock | None = None,
    waiting: Callable[[], None] | None = None,
) -> Iterator[None]:
    """Hold a lock on ``path``, creating the file if needed. Raises LockTimeoutError, OSError."""
    path.parent.mkdir(parents=True, exist_ok=True)
    fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, mode)
    try:
        if not lock_within(fd, seconds, clock=clock, waiting=waiting):
            raise LockTimeoutError(f"can't lock file '{path}' - got timeout")
        yield
    finally:
        os.close(fd)
