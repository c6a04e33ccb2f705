"""Kernel cache invalidations, collected during a round and sent at its end, after the replies.

Nothing is sent for what the kernel cannot know.
"""

from __future__ import annotations

from collections.abc import Callable

from quorate.pmxcfs.mount.inodes import Directory, File, Inode
from quorate.pmxcfs.mount.kernel import Kernel
from quorate.pmxcfs.tree.entry import ChangeOp


class Notices:
    """Queued invalidations, and the local changes that need none because a reply updates the kernel."""

    def __init__(self) -> None:
        self.waiting: list[Callable[[Kernel], None]] = []
        self._acknowledged: dict[tuple[ChangeOp, int], int] = {}

    def send(self, session: Kernel) -> None:
        """Send all queued invalidations."""
        waiting, self.waiting = self.waiting, []
        for notice in waiting:
            notice(session)

    # Own changes

    def acknowledge(self, op: ChangeOp, inode: int) -> None:
        """The kernel will know the effect of this operation from its answer."""
        key = (op, inode)
        self._acknowledged[key] = self._acknowledged.get(key, 0) + 1

    def is_acknowledged(self, op: ChangeOp, inode: int) -> bool:
        """Consume the change's acknowledgement and return whether there was one."""
        if not self._acknowledged:
            return False
        key = (op, inode)
        count = self._acknowledged.pop(key, 0)
        if count > 1:
            self._acknowledged[key] = count - 1
        return count > 0

    def forget_acknowledged(self) -> None:
        """Clear the acknowledgements once all changes of the round are processed."""
        self._acknowledged.clear()

    # Invalidations

    def attributes(self, inode: Inode) -> None:
        """Invalidate mode, size and times if the kernel caches them."""
        if inode.told:
            inode.told = False
            self.node(inode.nodeid)

    def node(self, nodeid: int) -> None:
        """Invalidate attributes unconditionally."""
        self.waiting.append(lambda session: session.notify_inval_attr(nodeid))

    def content(self, inode: Inode) -> None:
        """Invalidate the pages and attributes of a remotely changed or removed file."""
        if not isinstance(inode, File) or not inode.cached:
            self.attributes(inode)
            return
        self.pages(inode)
        inode.cached = inode.opens > 0  # pages come back by the next open only

    def pages(self, file: File) -> None:
        """Invalidate cached pages, which local writes bypass."""
        if file.cached:
            file.stale = True
            file.told = False
            nodeid = file.nodeid
            self.waiting.append(lambda session: session.notify_inval_inode(nodeid))

    def listing(self, directory: Directory) -> None:
        """Invalidate a directory listing if the kernel may have cached it."""
        if directory.listed:
            directory.listed = False
            directory.told = False
            nodeid = directory.nodeid
            self.waiting.append(lambda session: session.notify_inval_inode(nodeid))

    def name(self, parent: Directory | None, name: bytes, inode: Inode | None = None) -> None:
        """Invalidate a positive or negative dentry.

        This also drops the listing only if the dentry is still cached; the kernel silently evicts dentries
        under memory pressure.
        """
        if parent is None:
            return
        parent_id = parent.nodeid
        self.waiting.append(lambda session: session.notify_inval_entry(parent_id, name))
        if inode is not None and inode.lookups:
            self.attributes(inode)

    def removed(self, parent: Directory, name: bytes, inode: Inode) -> None:
        """Notify the kernel of a deletion, which directory watchers also see."""
        parent_id, nodeid = parent.nodeid, inode.nodeid
        self.waiting.append(lambda session: session.notify_delete(parent_id, nodeid, name))
        self.attributes(inode)
