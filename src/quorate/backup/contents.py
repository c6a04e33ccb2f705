"""Looks into an archive without restoring it: its stored config, and whether it is intact."""

from __future__ import annotations

import hashlib
import re
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from quorate.backup import container_archive
from quorate.backup.directory import BackupDirectory
from quorate.backup.log import format_size
from quorate.backup.reading import ArchiveStream, open_archive
from quorate.backup.source import BackupError
from quorate.backup.vma import reader as vma
from quorate.storage.archive_names import CHECKSUM

PROGRESS_INTERVAL: Final = 10.0
_VMA_MAGIC: Final = b"VMA\0"


class DamagedArchiveError(BackupError):
    """The file is not what was written."""


def read_config(path: Path) -> bytes:
    """Return the guest's config as the archive has it. Raises BackupError."""
    with open_archive(path) as stream:
        if not _is_vma(stream):
            return container_archive.read_head(stream).config
        configs = vma.read_header(stream).configs
    if "qemu-server.conf" not in configs:
        raise BackupError(f"archive '{path}' has no 'qemu-server.conf'")
    return configs["qemu-server.conf"]


def verify(path: Path, say: Callable[[str], None], bwlimit: int = 0) -> None:
    """Compare an archive with its checksum, then decompress it and check its structure to the end.

    Raises DamagedArchiveError, or BackupError if the archive cannot be read at all.
    """
    expected = _stored_checksum(path)
    if expected is None:
        say(f"there is no '{path.name}{CHECKSUM}': only the compression and the structure can be checked")
    else:
        digest, buffer = hashlib.sha256(), memoryview(bytearray(1 << 20))
        with open_archive(path, bwlimit, decompress=False, progress=_reporter(say)) as raw:
            while count := raw.readinto(buffer):
                digest.update(buffer[:count])
        if digest.hexdigest() != expected:
            raise DamagedArchiveError(
                f"archive '{path}' is damaged: its SHA-256 is {digest.hexdigest()}, but was {expected} when"
                " it was written. Use another backup"
            )
        say("checksum OK")
    with open_archive(path, bwlimit, progress=_reporter(say)) as stream:
        try:
            if _is_vma(stream):
                say(f"structure OK: {len(vma.verify(stream).devices)} disk(s)")
            else:
                say(f"structure OK: {container_archive.verify(stream)} file(s)")
        except BackupError as err:
            if stream.has_stalled:
                raise
            raise DamagedArchiveError(f"archive '{path}' is damaged: {err}") from err


def _reporter(say: Callable[[str], None]) -> Callable[[int], None]:
    last = time.monotonic()

    def report(done: int) -> None:
        nonlocal last
        if time.monotonic() - last >= PROGRESS_INTERVAL:
            last = time.monotonic()
            say(f"read {format_size(done)}")

    return report


def _is_vma(stream: ArchiveStream) -> bool:
    return stream.peek(len(_VMA_MAGIC)) == _VMA_MAGIC


def _stored_checksum(archive: Path) -> str | None:
    path = archive.with_name(archive.name + CHECKSUM)

    def read() -> bytes | None:
        try:
            with path.open("rb") as file:
                return file.read(256)
        except FileNotFoundError:
            return None

    content = BackupDirectory(path.parent).guarded(f"read '{path}'", read)
    if content is None:
        return None
    if (match := re.match(rb"(?:\xef\xbb\xbf)?([0-9a-fA-F]{64})\b", content)) is None:
        raise BackupError(f"'{path}' does not start with a SHA-256: delete it to check the archive without")
    return match[1].decode().lower()
