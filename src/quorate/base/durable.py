"""Atomic file writes: readers see the old file or the new one, never a part.

A killed writer leaves a temporary file, which `is_temporary` recognizes by its name.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final, TypeVar

MAX_TEMPORARY: Final = 100
"""Temporary names per target and PID. Other threads, or killed processes with that PID, may hold some."""

MAKING_SECONDS: Final = 86400.0
"""No write takes this long, so an older temporary file is abandoned."""

T = TypeVar("T")

_TEMPORARY: Final = re.compile(r".+\.tmp\.[0-9]+(-[0-9]+)?")


def write_file(
    path: Path,
    content: bytes,
    *,
    mode: int,
    owner: tuple[int, int] | None = None,
    durable: bool = True,
    set_mode: bool = True,
) -> None:
    """Atomically replace ``path``. Raises OSError; a failure before the rename changes nothing.

    ``owner``: UID and GID. The permissions never exceed ``mode``. ``durable``: sync before returning;
    otherwise a power failure may leave an empty file. ``set_mode``: pass False if the file system determines
    modes itself, as pmxcfs does.
    """
    with _in_place_of(path, lambda temporary: _create(temporary, mode)) as (temporary, fd):
        with os.fdopen(fd, "wb") as file:
            if owner is not None:
                os.fchown(fd, *owner)
            if set_mode:
                os.fchmod(fd, mode)  # regardless of the umask
            file.write(content)
            if durable:
                file.flush()
                os.fsync(fd)
        temporary.replace(path)
    if durable:
        sync_directory(path.parent)


@contextlib.contextmanager
def replacing(path: Path, mode: int | None = None) -> Iterator[int]:
    """Yield the descriptor of a file that replaces ``path`` if the block succeeds. Raises OSError.

    The block must flush it. Without ``mode``, it gets that of the file that it replaces, within the umask.
    """
    if mode is None:
        mode = path.stat().st_mode & 0o777 if path.exists() else 0o666
    with _in_place_of(path, lambda temporary: _create(temporary, mode)) as (temporary, fd):
        try:
            yield fd
        finally:
            os.close(fd)
        temporary.replace(path)
    sync_directory(path.parent)


def write_link(path: Path, target: str | Path) -> None:
    """Atomically replace ``path`` with a symbolic link. Raises OSError."""
    with _in_place_of(path, lambda temporary: temporary.symlink_to(target)) as (temporary, _):
        temporary.replace(path)
    sync_directory(path.parent)


def sync_directory(directory: Path) -> None:
    """Flush the directory's entries to disk. Raises OSError."""
    _sync(directory, os.O_DIRECTORY)


def sync_file(path: Path) -> None:
    """Flush a file that another program or library wrote to disk. Raises OSError."""
    _sync(path)


def is_temporary(name: str) -> bool:
    """Return whether the name is that of an atomic write's temporary file, ``NAME.tmp.PID``.

    Proxmox VE uses the same pattern.
    """
    return _TEMPORARY.fullmatch(name) is not None


def remove_temporary(directory: Path, now: float) -> int:
    """Recursively remove abandoned temporary files, and return their count. Raises OSError.

    Files less than a day old are kept, since they may be in use. Other hosts may clean up concurrently. All
    files in a hidden directory with a temporary name count as temporary.
    """
    removed = 0
    for above, _, names in os.walk(directory):
        everything = Path(above).name.startswith(".") and is_temporary(Path(above).name)
        for path in (Path(above, name) for name in names if everything or is_temporary(name)):
            with contextlib.suppress(FileNotFoundError):
                if abs(now - path.lstat().st_mtime) > MAKING_SECONDS:
                    path.unlink()
                    removed += 1
    return removed


def _sync(path: Path, flags: int = 0) -> None:
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC | flags)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def _create(temporary: Path, mode: int) -> int:
    return os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC, mode)


@contextlib.contextmanager
def _in_place_of(path: Path, create: Callable[[Path], T]) -> Iterator[tuple[Path, T]]:
    """Create a temporary file or link next to ``path``, and remove it if the block fails."""
    name = f"{path.name}.tmp.{os.getpid()}"
    for number in range(MAX_TEMPORARY):
        temporary = path.with_name(f"{name}-{number}" if number else name)
        try:
            made = create(temporary)
        except FileExistsError:
            if number + 1 == MAX_TEMPORARY:
                raise
        else:
            break
    try:
        yield temporary, made
    except BaseException:
        with contextlib.suppress(OSError):
            temporary.unlink(missing_ok=True)
        raise
