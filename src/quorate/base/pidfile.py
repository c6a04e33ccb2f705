"""Ensures that a daemon runs only once on a node: its PID file and lock (pvecm 11)."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from quorate.base.errors import QuorateError
from quorate.base.lock import try_lock


class AlreadyRunningError(QuorateError):
    """Another process holds the lock; the text names it."""


@contextmanager
def only_one(path: Path) -> Iterator[None]:
    """Lock ``PATH.lock``, and write the PID to ``PATH``. Raises AlreadyRunningError, OSError.

    The kernel releases the lock however the process exits; a PID file alone may be stale.
    """
    lock = os.open(f"{path}.lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o644)
    try:
        if not try_lock(lock):
            raise AlreadyRunningError(f"already running as process {_holder(path)}")
        name_process(path)
        try:
            yield
        finally:
            path.unlink(missing_ok=True)
    finally:
        os.close(lock)


def name_process(path: Path, pid: int | None = None) -> None:
    """Write ``pid`` (default: this process) to a new, world-readable PID file.

    Replaces an existing file, and does not follow symlinks. Raises OSError.
    """
    path.unlink(missing_ok=True)
    file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o644)
    try:
        os.fchmod(file, 0o644)  # regardless of the umask
        os.write(file, f"{os.getpid() if pid is None else pid}\n".encode())
    finally:
        os.close(file)


def names_process(path: Path) -> bool:
    """Return whether the file contains this process's PID."""
    return _holder(path) == str(os.getpid())


def _holder(path: Path) -> str:
    try:
        return path.read_text("ascii", "replace").strip()[:20] or "?"
    except OSError:
        return "?"  # the holder is starting or exiting
