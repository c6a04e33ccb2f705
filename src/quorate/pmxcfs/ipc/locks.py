"""IPC operations on the lock directories in ``priv/lock``: read one, and remove it if it is unchanged.

``rmdir`` names only a path, so a delayed caller would remove the lock of a later holder. The UNLOCK message
carries the directory's checksum, which every node compares on delivery, whoever sent it (core 7.5).
"""

from __future__ import annotations

import errno
from collections.abc import Callable

from quorate.base.dataclass import dataclass
from quorate.ipc.codec import REQUEST_BYTES
from quorate.ipc.operations import LOCK_CHECKSUM_BYTES, LockState
from quorate.pmxcfs.base.wire import FsOp, Unlock
from quorate.pmxcfs.ipc.connection import Answer, Peer
from quorate.pmxcfs.tree.paths import LOCK_DIRECTORY
from quorate.pmxcfs.tree.tree import Tree


@dataclass(frozen=True)
class LockOperations:
    """All operations are for root only, like everything below ``priv``."""

    tree: Callable[[], Tree]
    nodeid: Callable[[], int]
    monotonic: Callable[[], float]
    submit: Callable[[Unlock], int]
    """Send the message without waiting for its delivery; returns 0 or the errno of a refusal."""
    replicated: Callable[[], bool] = lambda: True
    in_sync_since: Callable[[], float | None] = lambda: None
    """The monotonic time after which this daemon has received every change as it happened."""

    def get(self, peer: Peer, message: bytes) -> Answer:
        """Return the `LockState` of the named lock."""
        if peer.read_only:
            return -errno.EPERM, b""
        path = _lock_path(message[REQUEST_BYTES:])
        if path is None:
            return -errno.EINVAL, b""
        tree, now = self.tree(), self.monotonic()
        entry = tree.lookup(path)
        if entry is None or not entry.is_directory:
            return -errno.ENOENT, b""
        expired = tree.lock_expired(path, entry, now)  # also starts the timer of a lock that has none
        first_seen = tree.locks.first_seen(path)
        assert first_seen is not None
        state = LockState(
            checksum=entry.lock_checksum(),
            inode=entry.inode,
            writer=entry.writer,
            age=now - first_seen,
            local=entry.writer == self.nodeid(),
            expired=expired,
            replicated=self.replicated(),
        )
        return 0, state.pack()

    def get_witnessed(self, peer: Peer, message: bytes) -> Answer:
        """As `get`, but ENOENT unless the lock's timer was started by a renewal after `in_sync_since`."""
        answer = self.get(peer, message)
        if answer[0] != 0:
            return answer
        seen = self.tree().locks.first_seen(_lock_path(message[REQUEST_BYTES:]) or b"")
        since = self.in_sync_since()
        return answer if seen is not None and since is not None and seen > since else (-errno.ENOENT, b"")

    def remove(self, peer: Peer, message: bytes) -> Answer:
        """Request the removal of the named lock, provided that it still has this checksum on delivery."""
        if peer.read_only:
            return -errno.EPERM, b""
        body = message[REQUEST_BYTES:]
        checksum, path = body[:LOCK_CHECKSUM_BYTES], _lock_path(body[LOCK_CHECKSUM_BYTES:])
        if path is None:
            return -errno.EINVAL, b""
        if self.tree().lock_at(path, checksum) is None:
            return -errno.ENOENT, b""
        return -self.submit(Unlock(FsOp.UNLOCK, checksum, path)), b""


def _lock_path(field: bytes) -> bytes | None:
    """Return the path for a NUL-terminated lock name, or None if it is not a plain name."""
    name = field[:-1]
    if field[-1:] != b"\0" or name in (b"", b".", b"..") or b"/" in name or b"\0" in name:
        return None
    return LOCK_DIRECTORY + b"/" + name
