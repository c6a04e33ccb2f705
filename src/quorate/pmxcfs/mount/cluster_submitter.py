"""The mount's operations in a cluster: sent through the configuration database's group (core 7)."""

from __future__ import annotations

import errno
from collections.abc import Callable, Sequence
from typing import Protocol

from quorate.pmxcfs.base.wire import FsMessage, FsOp, Unlock
from quorate.pmxcfs.mount.submitter import Done
from quorate.pmxcfs.tree.paths import is_lock_path
from quorate.pmxcfs.tree.tree import Tree


class Sender(Protocol):
    """The required subset of ``daemon.group.Group``."""

    def submit(
        self, subtype: int, payload: tuple[bytes, ...], token: object | None, time: int | None = None
    ) -> None: ...

    def submit_together(
        self, requests: Sequence[tuple[int, tuple[bytes, ...], object | None]], time: int | None = None
    ) -> None: ...


class HasTree(Protocol):
    """The required subset of ``dcdb.dcdb.Dcdb``; a synchronisation may replace the tree."""

    tree: Tree


class HasQuorum(Protocol):
    """The required subset of ``daemon.corosync_connections.QuorumService``."""

    quorate: bool


class ClusterSubmitter:
    """Nothing is acknowledged before it was delivered in total order and survives the end of this process."""

    gathers = True

    def __init__(
        self,
        database: HasTree,
        quorum: HasQuorum,
        sender: Sender,
        *,
        when_kept: Callable[[Done], None],
        awaits_copies: Callable[[], bool] = lambda: False,
    ) -> None:
        self._awaits_copies = awaits_copies
        self._database = database
        self._quorum = quorum
        self._sender = sender
        self.when_safe = when_kept

    @property
    def writable(self) -> bool:
        return not self.refusal()

    def refusal(self) -> int:
        if not self._quorum.quorate or self._awaits_copies():
            return errno.EACCES
        return errno.EIO if self._database.tree.error else 0

    def submit(self, message: FsMessage, done: Done, time: int | None = None) -> None:
        self._sender.submit(message.op, message.parts(), done, time)

    def submit_together(self, *requests: tuple[FsMessage, Done], time: int | None = None) -> None:
        self._sender.submit_together(
            [(message.op, message.parts(), done) for message, done in requests], time
        )

    def unlock(self, path: bytes, done: Done) -> bool:
        entry = self._database.tree.lookup(path)
        if entry is not None and is_lock_path(path) and self._quorum.quorate:
            request = Unlock(FsOp.UNLOCK_REQUEST, entry.lock_checksum(), path)
            self._sender.submit(FsOp.UNLOCK_REQUEST, request.parts(), None)
        return False

    def remove_lock(self, message: Unlock) -> int:
        refused = self.refusal()
        if not refused:
            self._sender.submit(message.op, message.parts(), None)
        return refused
