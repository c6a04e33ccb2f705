"""Invalidate kernel caches after remote changes, a synchronisation or a quorum change.

The kernel keeps names, attributes, pages and listings until told otherwise (PERFORMANCE rule: reads belong to
the kernel).
"""

from __future__ import annotations

from collections.abc import Iterable
from errno import EIO

from quorate.pmxcfs.mount.inodes import Directory, File
from quorate.pmxcfs.mount.namespace import Namespace
from quorate.pmxcfs.mount.notices import Notices
from quorate.pmxcfs.mount.write_back import WriteBack
from quorate.pmxcfs.tree.entry import Change, ChangeOp, Entry
from quorate.pmxcfs.tree.tree import Tree


class Invalidation:
    """Determines which cached data a change affects and queues the invalidations."""

    def __init__(self, space: Namespace, notices: Notices, write_back: WriteBack) -> None:
        self._space = space
        self._inodes = space.inodes
        self._notices = notices
        self._write_back = write_back

    def changed(self, changes: Iterable[Change]) -> None:
        """The tree changed; to be called before the next request is served."""
        for change in changes:
            op = change.op
            if op is ChangeOp.FORMAT or op is ChangeOp.PURGE:
                continue
            own = self._notices.is_acknowledged(op, change.entry.inode)
            if op is ChangeOp.WRITE or op is ChangeOp.MTIME:
                self._content_changed(change.entry, data=op is ChangeOp.WRITE, own=own)
            elif op is ChangeOp.CREATE or op is ChangeOp.MKDIR:
                self._name_appeared(change.parent, change.name, own=own)
            elif op is ChangeOp.RENAME:
                self._renamed(change, own=own)
            else:
                self._name_vanished(change.entry, change.parent, change.name, own=own)
        self._notices.forget_acknowledged()

    def quorum_changed(self) -> None:
        """Invalidate all attributes, because file modes depend on quorum."""
        self._inodes.attributes_changed()
        for inode in self._inodes:
            self._notices.attributes(inode)
        if self._space.links_known:
            self._space.links_known = False
            for entry in self._space.virtual.by_nodeid.values():
                if entry.is_link:
                    self._notices.node(entry.nodeid)

    def taken_over(self, old: Tree, new: Tree) -> None:
        """A foreign state replaced the whole tree."""
        notices = self._notices
        relocated: list[tuple[Entry, bytes]] = []
        for inode in self._inodes:
            entry = inode.entry
            if entry is None or not entry.inode:
                continue
            successor = new.by_inode.get(entry.inode)
            parent = self._parent_of(entry)
            moved = successor is not None and (successor.parent, successor.name) != (entry.parent, entry.name)
            # Partitions allocate the same inode numbers: an entry at another path whose version is no newer
            # than this node's is a different file. Handles of the local file must not write to it.
            is_another = moved and successor is not None and successor.version <= old.root.version
            if successor is None or successor.type != entry.type or is_another:
                if (
                    isinstance(inode, File) and inode.dirty
                ):  # not removed: this node's version of history lost
                    self._write_back.failed(inode, EIO)
                self._inodes.detach(entry, _path_in(old, entry))
                notices.name(parent, entry.name, inode)
                notices.content(inode)
                continue
            inode.entry = successor
            if isinstance(inode, Directory):
                inode.listing = None
                if (path := _path_in(old, entry)) != _path_in(new, successor):
                    relocated.append((successor, path))
            if moved:
                notices.name(parent, entry.name, inode)
            if successor.version != entry.version or successor.data != entry.data:
                notices.content(inode)
            inode.attr = None
            notices.attributes(inode)
        root = self._inodes.root
        root.entry = new.root
        root.listing = None
        self._space.tree = new
        for inode in self._inodes:
            if not isinstance(inode, Directory):
                continue
            if inode.absent and inode.entry is not None and inode.entry.children is not None:
                for name in [name for name in inode.absent if name in inode.entry.children]:
                    inode.absent.discard(name)
                    notices.name(inode, name)
            notices.listing(inode)
        for entry, path in relocated:
            self._inodes.renumber(entry, path)

    # One change

    def _content_changed(self, entry: Entry, *, data: bool, own: bool) -> None:
        inode = self._inodes.by_inode.get(entry.inode)
        if inode is None:
            return
        inode.attr = None
        if own:
            return
        if data:
            self._notices.content(inode)
        else:
            self._notices.attributes(inode)

    def _name_appeared(self, directory: Entry, name: bytes, *, own: bool) -> None:
        parent = self._inodes.directory_of(directory)
        if parent is None:
            return
        parent.listing = None
        if not own and parent.absent is not None and name in parent.absent:
            parent.absent.discard(name)
            self._notices.name(parent, name)
        # After an own change the kernel drops its listing by itself; but it may have read it again before the
        # delivery.
        self._notices.listing(parent)

    def _name_vanished(self, entry: Entry, directory: Entry, name: bytes, *, own: bool) -> None:
        parent = self._inodes.directory_of(directory)
        if parent is not None:
            parent.listing = None
        inode = self._inodes.detach(entry, _path_in(self._space.tree, entry))
        if own or parent is None:
            return
        if inode is not None and inode.lookups:
            self._notices.removed(parent, name, inode)
        self._notices.listing(parent)

    def _renamed(self, change: Change, *, own: bool) -> None:
        entry, parent = change.entry, self._inodes.directory_of(change.parent)
        assert change.old_parent is not None
        assert change.old_name is not None
        old_parent = self._inodes.directory_of(change.old_parent)
        gone = change.replaced
        replaced = self._inodes.detach(gone, _path_in(self._space.tree, gone)) if gone is not None else None
        inode = self._inodes.by_inode.get(entry.inode)
        for directory in (parent, old_parent):
            if directory is not None:
                directory.listing = None
        if inode is not None:
            inode.attr = None
        if own:
            return
        if inode is not None:
            self._notices.attributes(inode)
            if inode.lookups:
                self._notices.name(old_parent, change.old_name, inode)
            if isinstance(inode, Directory):
                old_path = _path_in(self._space.tree, change.old_parent) if change.old_parent.inode else b""
                self._inodes.renumber(entry, (old_path + b"/" + change.old_name).lstrip(b"/"))
        known_absent = parent is not None and parent.absent is not None and change.name in parent.absent
        if known_absent or (replaced is not None and replaced.lookups):
            self._notices.name(parent, change.name, replaced)
        for directory in (parent, old_parent):
            if directory is not None:
                self._notices.listing(directory)

    def _parent_of(self, entry: Entry) -> Directory | None:
        found = self._inodes.by_inode.get(entry.parent)
        return found if isinstance(found, Directory) else None


def _path_in(tree: Tree, entry: Entry) -> bytes:
    """Return a removed entry's former path, or a private path if it is unknown."""
    try:
        return tree.path_of(entry)
    except KeyError:
        return b"priv/" + entry.name
