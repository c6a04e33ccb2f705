"""Fills a new volume, which reads as zeros, with the data of an archive."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from quorate.backup.source import BackupError
from quorate.storage.flushing import flush_open_device, flush_open_file
from quorate.storage.location import BlockDevice, File, filename
from quorate.storage.qemu_nbd import served
from quorate.storage.stall import BackgroundSteps
from quorate.storage.storages import Storages

Pieces = Sequence[tuple[int, memoryview]]
"""Offsets and data."""
Write = Callable[[Pieces], None]


@contextmanager
def open_volume(storages: Storages, volid: str, form: str) -> Iterator[Write]:
    """Yield a function that writes; leaving the block normally flushes the volume.

    No call hangs with the storage. Raises BackupError or StorageError.
    """
    with storages.activated(volid) as location:
        if form == "raw" and isinstance(location, File | BlockDevice):
            flush = flush_open_file if isinstance(location, File) else flush_open_device
            with _open_raw(location.path, volid, flush) as write:
                yield write
            return
        with served(filename(location), form, f"volume '{volid}'", []) as client:
            yield client.write
            client.flush()
        storages.flush(volid)


@contextmanager
def _open_raw(path: Path, volid: str, flush: Callable[[int, Path], None]) -> Iterator[Write]:
    """Without ``qemu-nbd``, which would copy all data twice more."""
    with _explaining(volid):
        fd = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
    try:
        yield partial(_write_raw, fd, volid)
        with _explaining(volid):
            flush(fd, path)
    finally:
        BackgroundSteps(_close(fd)).wait(f"closing '{volid}'")  # on NFS that writes what is cached


def _write_raw(fd: int, volid: str, pieces: Pieces) -> None:
    with _explaining(volid):
        BackgroundSteps(_write_and_close(os.dup(fd), pieces)).wait(f"writing '{volid}'")


def _write_and_close(fd: int, pieces: Pieces) -> Iterator[None]:
    """It has a descriptor of its own because its thread may be abandoned."""
    try:
        for offset, data in pieces:
            done = 0
            while done < len(data):
                done += os.pwrite(fd, data[done:], offset + done)
            yield
    finally:
        os.close(fd)


def _close(fd: int) -> Iterator[None]:
    with suppress(OSError):  # the flush has reported it, or the restore has failed anyway
        os.close(fd)
    yield


@contextmanager
def _explaining(volid: str) -> Iterator[None]:
    try:
        yield
    except OSError as err:
        raise BackupError(f"unable to write volume '{volid}': {err.strerror}") from err
