"""The mount's interface for submitting operations, and its single-node implementation.

The implementation for a cluster is in ``cluster_submitter``. Both only apply the file messages of core 7, so
the same rules apply when a node joins a cluster.
"""

from __future__ import annotations

import errno
from collections.abc import Callable
from typing import Protocol

from quorate.pmxcfs.base.wire import FsMessage, FsOp, Unlock
from quorate.pmxcfs.tree.paths import is_lock_path
from quorate.pmxcfs.tree.tree import Tree

Done = Callable[[int], None]
"""Gets the result of an operation: >= 0, or a negated errno."""


class Submitter(Protocol):
    """What the mount needs of the rest of the daemon."""

    @property
    def writable(self) -> bool:
        """Whether modes are shown as those of a node with quorum."""

    @property
    def gathers(self) -> bool:
        """Whether messages sent together are cheaper than one after the other (they wait for the network)."""

    def refusal(self) -> int:
        """The errno with which every modifying call is refused now, 0 if none."""

    def submit(self, message: FsMessage, done: Done, time: int | None = None) -> None:
        """Have the operation applied, in the order of the calls. ``done`` may be called at once.

        ``time``: the modification time that it leaves, None: now.
        """

    def submit_together(self, *requests: tuple[FsMessage, Done], time: int | None = None) -> None:
        """As ``submit`` one after the other, but what is to be sent is sent with nothing in between."""

    def unlock(self, path: bytes, done: Done) -> bool:
        """Request the release of an expired lock directory. True: fully handled, ``done`` is called.

        False: the caller continues with the MTIME message (core 1.14).
        """

    def remove_lock(self, message: Unlock) -> int:
        """Remove a lock directory if it has the checksum on delivery. Returns 0 or the errno of `refusal`."""

    def when_safe(self, then: Done) -> None:
        """Call ``then`` when everything acknowledged so far is as safe as this mode promises: 0 or -errno."""


class LocalSubmitter:
    """A node on its own: writer 0, the local clock, acknowledged when the database has it (W15)."""

    gathers = False

    def __init__(
        self,
        tree: Tree,
        *,
        now: Callable[[], float],
        mono: Callable[[], float],
        collect: Callable[[], None],
        when_stored: Callable[[Done], None],
    ) -> None:
        self.tree = tree
        self._now = now
        self._mono = mono
        self._collect = collect
        self.when_safe = when_stored

    @property
    def writable(self) -> bool:
        return not self.tree.error

    def refusal(self) -> int:
        return errno.EIO if self.tree.error else 0

    def submit(self, message: FsMessage, done: Done, time: int | None = None) -> None:
        time = int(self._now()) & 0xFFFFFFFF if time is None else time
        result = self.tree.apply(message, 0, time, self._mono())
        done(result)
        self._collect()

    def submit_together(self, *requests: tuple[FsMessage, Done], time: int | None = None) -> None:
        for message, done in requests:
            self.submit(message, done, time)

    def unlock(self, path: bytes, done: Done) -> bool:
        entry = self.tree.lookup(path)
        if entry is None or not is_lock_path(path):
            return False
        if not self.tree.lock_expired(path, entry, self._mono()):
            return False
        self.submit(FsMessage(FsOp.DELETE, path), done)
        return True

    def remove_lock(self, message: Unlock) -> int:
        refused = self.refusal()
        if not refused and self.tree.lock_at(message.path, message.checksum) is not None:
            self.submit(FsMessage(FsOp.DELETE, message.path), lambda result: None)
        return refused
