"""Replaces files of the host atomically, keeping their mode and owner, and never through a symbolic link.

What is in them is known elsewhere; here are bytes.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from quorate.base.durable import write_file, write_link
from quorate.base.errors import QuorateError
from quorate.base.settings import Settings
from quorate.config.lines import decode, split_mark
from quorate.node.host import Host
from quorate.node.locks import local_lock

MAX_FILE: Final = 256 * 1024
"""Bytes. Files of this kind are written by hand: the largest real ones have some ten thousand."""
DEFAULT_MODE: Final = 0o644
CHANGED: Final = "detected modified configuration - file changed by other user? Try again."


class HostFileError(QuorateError):
    """A file of the host could not be read or replaced; the text names file and reason."""


@contextlib.contextmanager
def changing(settings: Settings) -> Iterator[None]:
    """Hold what keeps two changes of the host's files apart; raises ClusterError after 10 s."""
    with local_lock(Host(settings=settings), settings.host_files_lock):
        yield


def read_file(path: Path) -> bytes:
    """The content; nothing where there is no file. Raises HostFileError."""
    try:
        with path.open("rb") as file:
            content = file.read(MAX_FILE + 1)
    except FileNotFoundError:
        return b""
    except OSError as err:
        raise HostFileError(f"unable to read '{path}' - {err.strerror}") from err
    if len(content) > MAX_FILE:
        raise HostFileError(f"unable to read '{path}' - it has more than {MAX_FILE} bytes")
    return content


def replace_file(path: Path, content: bytes, *, like: Path | None = None) -> None:
    """Readers see the old content or the new, also after a power failure. Raises HostFileError.

    Mode and owner stay as they are, or become those of ``like``; a new file is root's, 0644.
    """
    if len(content) > MAX_FILE:
        raise HostFileError(f"unable to write '{path}' - more than {MAX_FILE} bytes")
    if path.is_symlink():
        raise HostFileError(
            f"unable to write '{path}' - it is a link to '{path.readlink()}', which another program writes:"
            " make the change with that program, or put a plain file in place of the link"
        )
    try:
        before = _status(path) or (_status(like) if like is not None else None)
        write_file(
            path,
            content,
            mode=DEFAULT_MODE if before is None else stat.S_IMODE(before.st_mode),
            owner=None if before is None else (before.st_uid, before.st_gid),
        )
    except OSError as err:
        raise HostFileError(f"unable to write '{path}' - {err.strerror}") from err


def replace_link(path: Path, target: str) -> None:
    """Make ``path`` a symbolic link at once, whatever it was. Raises HostFileError."""
    try:
        write_link(path, target)
    except OSError as err:
        raise HostFileError(f"unable to write '{path}' - {err.strerror}") from err


def editable(content: bytes) -> str:
    """The text, to be changed and encoded again. The marks of Windows' editors go: the programs that read
    these files stumble over them."""
    return split_mark(decode(content, errors="surrogateescape"))[1]


def digest_of(content: bytes) -> str:
    """What a client sends back, so that nobody's change in between gets lost (SHA-1, as the original's)."""
    return hashlib.sha1(content, usedforsecurity=False).hexdigest()


def check_digest(content: bytes, digest: str | None) -> None:
    """Raises HostFileError when the client saw another content."""
    if digest is not None and digest.lower() != digest_of(content):
        raise HostFileError(CHANGED)


def _status(path: Path) -> os.stat_result | None:
    try:
        return path.stat()
    except FileNotFoundError:
        return None
