"""The configuration database as a replicated application: file-system messages over a ``Tree`` (core 7).

Tree operations are in ``tree.tree``, adopting the leader's tree in ``tree.takeover``, and resolving lost
requests in ``resolve``. No I/O.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial

from quorate.base.compiler_marks import mypyc_attr
from quorate.corosync.address import Address
from quorate.pmxcfs.base import wire
from quorate.pmxcfs.base.wire import FsMessage, FsOp, Unlock, WireError
from quorate.pmxcfs.dcdb.resolve import resolve
from quorate.pmxcfs.dfsm.effects import (
    Choice,
    Clock,
    Commit,
    Delivery,
    Effect,
    LostEntries,
    Message,
    Outcome,
    Propagate,
    StateError,
    TakeOverError,
)
from quorate.pmxcfs.dfsm.requests import Request
from quorate.pmxcfs.tree.paths import CLUSTER_CONFIG
from quorate.pmxcfs.tree.takeover import CommitError, LostEntry, lost_entries, replaced_by
from quorate.pmxcfs.tree.tree import Tree

GROUP = wire.DCDB_GROUP
PROTOCOL_VERSION = wire.DCDB_PROTOCOL
_UNLOCKS = frozenset({int(FsOp.UNLOCK_REQUEST), int(FsOp.UNLOCK)})


@mypyc_attr(allow_interpreted_subclasses=True)
class Dcdb:
    """``Application`` over a tree. ``tree`` is replaced as a whole when a foreign state is taken over."""

    def __init__(self, tree: Tree) -> None:
        self.tree = tree

    # Synchronisation

    def state(self) -> bytes:
        """The tree's index (core 4.1)."""
        return self.tree.index()

    def choose(self, states: Mapping[Address, bytes]) -> Choice:
        """Highest version, then highest mtime, then lowest node id (core 4.3)."""
        try:
            leader, synced = wire.choose_leader(states)
        except WireError as error:
            raise StateError(f"a received state is malformed: {error}") from error
        return Choice(leader, synced)

    def updates(self, states: Mapping[Address, bytes]) -> list[tuple[bytes, ...]]:
        """The union of all differences to the own tree, root first (core 4.4). Contents are not copied."""
        index = self.tree.index()
        own = wire.Index.unpack(index)
        others = (wire.Index.unpack(state) for state in set(states.values()) - {index})
        return [
            self.tree.update_payload(self.tree.by_inode[inode]).parts()
            for inode in wire.differing(own, others)
        ]

    def commit(self, own: bytes, leader: bytes, updates: Sequence[bytes], clock: Clock) -> Commit:
        """Become identical to the leader (core 4.5); the result's ``adopted`` is (old tree, new tree)."""
        old = self.tree
        try:
            new = replaced_by(
                old, own, leader, [wire.Update.unpack(update) for update in updates], clock.mono
            )
        except (CommitError, WireError) as error:
            raise TakeOverError(str(error)) from error
        lost = lost_entries(old, new)
        effects: tuple[Effect, ...] = ()
        diverged = _diverged(old, new, lost)
        if lost:
            effects = (LostEntries(tuple(lost), diverged=diverged),)
        new.feed = old.feed
        if new.feed is not None:
            new.feed.replaced(old.root, new.root, diverged)
        self.tree = new
        return Commit(
            (old, new), effects, (Propagate(notify=False),), partial(_is_for_another_file, old, new)
        )

    def checksum(self) -> bytes:
        """The full checksum over all entries (core 4.2)."""
        return self.tree.full_checksum()

    def synced(self, clock: Clock) -> tuple[Message, ...]:
        """Nothing to announce."""
        return ()

    def members_changed(self, members: Sequence[Address], clock: Clock) -> None:
        """The tree does not depend on who is there."""

    # Messages

    def deliver(
        self,
        sender: Address,
        subtype: int,
        time: int,
        payload: bytes,
        clock: Clock,
        *,
        own: bool,
        lowest: bool,
    ) -> Delivery:
        """Apply one message of the total order, identically on every node (core 7.4)."""
        try:
            if subtype in _UNLOCKS:
                unlock = Unlock.unpack(subtype, payload)
                return self._unlock(unlock, sender, time, clock, own=own, lowest=lowest)
            message = FsMessage.unpack(subtype, payload)
        except WireError as error:
            return Delivery(outcome=Outcome.REFUSE, reason=str(error))
        result = self.tree.apply(message, sender.nodeid, time, clock.mono)
        if self.tree.error:
            return Delivery(result, Outcome.BROKEN, "the tree's error flag is set")
        if CLUSTER_CONFIG in (message.path, message.to) and result >= 0 and _changes_cluster_config(message):
            return Delivery(result, effects=(Propagate(notify=own),))
        return Delivery(result)

    def _unlock(
        self, message: Unlock, sender: Address, time: int, clock: Clock, *, own: bool, lowest: bool
    ) -> Delivery:
        """Handle unlock messages: only the lowest node checks expiry; all apply its UNLOCK (core 7.5)."""
        entry = self.tree.lock_at(message.path, message.checksum)
        if entry is None:
            return Delivery(0)
        if message.op is FsOp.UNLOCK_REQUEST:
            if lowest and self.tree.lock_expired(message.path, entry, clock.mono):
                answer = Unlock(FsOp.UNLOCK, message.checksum, message.path)
                return Delivery(0, sends=(Message(FsOp.UNLOCK, answer.parts()),))
            return Delivery(0)
        result = self.tree.delete(message.path, sender.nodeid, time, clock.mono)
        if self.tree.error:
            return Delivery(result, Outcome.BROKEN, "the tree's error flag is set")
        return Delivery(0)

    # Local requests with unknown outcome (W5)

    def mark(self) -> object:
        """The database's version when this node was cut off."""
        return self.tree.root.version

    def resolve(self, requests: Sequence[Request], mark: object, nodeid: int) -> list[int | None]:
        """Return the outcomes of requests in flight at ``mark``, where the tree proves them."""
        assert isinstance(mark, int)
        return resolve(self.tree, requests, mark, nodeid)


def _changes_cluster_config(message: FsMessage) -> bool:
    if message.op is FsOp.RENAME:
        return message.to == CLUSTER_CONFIG
    return message.op in (FsOp.WRITE, FsOp.CREATE) and message.path == CLUSTER_CONFIG


def _diverged(old: Tree, new: Tree, lost: Sequence[LostEntry]) -> bool:
    """Whether both histories gave the same version number to different changes, which proves a split.

    A joining node's ``corosync.conf`` was imported from its host and is no change of anybody's: when several
    nodes join at the same time it is older than the cluster's.
    """
    if all(entry.path == CLUSTER_CONFIG and entry.writer == 0 for entry in lost):
        return False
    if old.root.version == new.root.version:
        return True
    theirs = {entry.version: (inode, entry.index_record()) for inode, entry in new.by_inode.items() if inode}
    return any(
        entry.version in theirs and theirs[entry.version] != (inode, entry.index_record())
        for inode, entry in old.by_inode.items()
        if inode
    )


def _is_for_another_file(old: Tree, new: Tree, subtype: int, payload: Sequence[bytes]) -> bool:
    """Return whether a held WRITE targets a file that peers replaced or created during this node's absence.
    The message names only the path and would overwrite their content."""
    if subtype != FsOp.WRITE:
        return False
    path = FsMessage.unpack(subtype, b"".join(payload)).path
    before, now = (None if path is None else tree.lookup(path) for tree in (old, new))
    return before is not None and now is not None and before.inode != now.inode
