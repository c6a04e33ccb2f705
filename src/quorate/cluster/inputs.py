"""The files that a daemon's rounds depend on, and a socket that becomes readable when one changes."""

from __future__ import annotations

import math
import socket
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Final

from quorate.cfs.client import Cfs
from quorate.cfs.errors import CfsError, CfsUnavailableError

POLL_SECONDS: Final = 0.2
"""Without notices: while pmxcfs is down or of an older release."""
MAX_NOTICES: Final = 16


class Inputs:
    def __init__(self, cfs: Cfs) -> None:
        self.pause = POLL_SECONDS
        """How long the daemon may sleep after `versions`, unless the socket wakes it."""
        self._cfs = cfs
        self.sockets: list[socket.socket] = []
        """One while `listening`."""

    @contextmanager
    def listening(self) -> Iterator[None]:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as receiver:
            receiver.bind("")
            self.sockets = [receiver]
            try:
                yield
            finally:
                self.sockets = []

    def versions(self, paths: Sequence[str], pause: float = math.inf) -> object:
        """Return `file_versions`, and ask for a notice of their next change.

        A restart of pmxcfs loses that request. The next round, at most 5 s later, repeats it.
        """
        self.pause = POLL_SECONDS
        for receiver in self.sockets:
            with suppress(BlockingIOError):
                for _ in range(MAX_NOTICES):
                    receiver.recv(1)
            try:
                self._cfs.watch(receiver.getsockname()[1:], paths)
                self.pause = pause
            except CfsUnavailableError:
                return None  # a second timeout would delay the round
            except CfsError:
                pass
        return file_versions(self._cfs, paths)


def file_versions(cfs: Cfs, paths: Iterable[str]) -> object:
    """Return a value that changes with quorum, membership and any of these files or directories."""
    try:
        changes = cfs.changes()
    except CfsError:
        return None
    # pmxcfs counts the changes of some files only. The others are replaced, which gives them a new inode.
    versions = [changes.paths[path] if path in changes.paths else _stat(cfs, path) for path in paths]
    return changes.starttime, changes.clinfo, cfs.quorate(), versions


def _stat(cfs: Cfs, path: str) -> tuple[int, float] | None:
    try:
        status = (cfs.root / path).stat()
    except OSError:
        return None
    return status.st_ino, status.st_mtime
