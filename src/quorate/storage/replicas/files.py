"""The real directory behind a `Store`."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from quorate.base.durable import sync_directory
from quorate.base.lock import LockTimeoutError, file_lock
from quorate.storage.names import StorageError
from quorate.storage.replicas.store import NoSpaceError

LOCK_TIMEOUT: Final = 600.0
"""Seconds. The lock is held while a journal is applied, which a VM's start has to wait for."""
RESERVE: Final = 1 << 30
"""Bytes that a journal leaves free: its file system usually holds the cluster's database too."""
RESERVE_DIVISOR: Final = 10
"""A small file system keeps this fraction of its size instead."""
CHECK_BYTES: Final = 1 << 20
"""Free space is checked whenever a file has grown by this much."""


class LocalDirectory:
    """See `store.Directory`. It is created on demand, for root only."""

    def __init__(self, path: Path, lock: Path, lock_timeout: float = LOCK_TIMEOUT) -> None:
        self._path, self._lock, self._lock_timeout = path, lock, lock_timeout

    def describe(self, name: str) -> str:
        return str(self._path / name)

    @contextmanager
    def lock(self) -> Iterator[None]:
        with ExitStack() as stack:
            try:
                with _explaining("lock", self._lock):
                    stack.enter_context(file_lock(self._lock, self._lock_timeout, mode=0o600))
            except LockTimeoutError as err:
                raise StorageError(f"the guest's replica is still being updated: {err}") from err
            yield

    def open(self, name: str) -> _File | None:
        with _explaining("read", self._path / name), suppress(FileNotFoundError):
            return _File(self._path / name, "rb")
        return None

    def create(self, name: str) -> _File:
        with _explaining("create", self._path / name):
            if not self._path.is_dir():
                self._path.mkdir(mode=0o700, parents=True, exist_ok=True)
                for parent in self._path.parents[:3]:
                    sync_directory(parent)
            return _File(self._path / name, "wb")

    def rename(self, name: str, new: str) -> None:
        with _explaining("replace", self._path / new):
            (self._path / name).replace(self._path / new)

    def remove(self, name: str) -> None:
        with _explaining("delete", self._path / name):
            (self._path / name).unlink(missing_ok=True)

    def sync(self) -> None:
        with _explaining("flush", self._path), suppress(FileNotFoundError):
            sync_directory(self._path)


class _File:
    def __init__(self, path: Path, mode: str) -> None:
        self._path, self._unchecked = path, 0
        self._file = open(path, mode, opener=lambda name, flags: os.open(name, flags, 0o600))  # noqa: SIM115

    def read(self, length: int, /) -> bytes:
        with _explaining("read", self._path):
            return bytes(self._file.read(length))

    def write(self, data: bytes, /) -> None:
        with _explaining("write", self._path):
            self._file.write(data)
            self._unchecked += len(data)
            if self._unchecked >= CHECK_BYTES:
                self._unchecked = 0
                self._check_space()

    def sync(self) -> None:
        with _explaining("flush", self._path):
            self._file.flush()
            os.fsync(self._file.fileno())

    def close(self) -> None:
        with suppress(OSError):  # whatever matters was reported by `sync`
            self._file.close()

    def _check_space(self) -> None:
        stats = os.fstatvfs(self._file.fileno())
        if stats.f_bavail < min(RESERVE // stats.f_frsize, stats.f_blocks // RESERVE_DIVISOR):
            raise StorageError(
                f"not enough space for the changes of this run in '{self._path}': free some, or delete the"
                " replica's volumes with 'pvesm free', since a full copy needs no journal"
            )


@contextmanager
def _explaining(action: str, path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as err:
        kind = NoSpaceError if err.errno in (errno.ENOSPC, errno.EDQUOT) else StorageError
        raise kind(f"unable to {action} '{path}': {err.strerror}") from err
