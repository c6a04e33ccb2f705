"""Names, paths and attributes as the kernel sees them: tree, files being created, virtual entries."""

from __future__ import annotations

from errno import ENOENT, ESTALE

from quorate.fuse.operations import Reply
from quorate.fuse.replies import DAY, attr_out, entry_out, pack_attr
from quorate.pmxcfs.mount.inodes import (
    PROVISIONAL_INO,
    Directory,
    File,
    Inode,
    InodeTable,
    entry_attributes,
    loose_attributes,
    mode_of,
)
from quorate.pmxcfs.mount.retries import Retries
from quorate.pmxcfs.mount.submitter import Submitter
from quorate.pmxcfs.mount.virtual import VirtualEntries, VirtualEntry
from quorate.pmxcfs.tree.entry import Entry
from quorate.pmxcfs.tree.tree import Tree

Target = Inode | VirtualEntry


class Namespace:
    """Lookup state shared by all parts of the mount. A synchronisation may replace ``tree``."""

    def __init__(self, tree: Tree, submitter: Submitter, virtual: VirtualEntries, gid: int) -> None:
        self.tree = tree
        self.virtual = virtual
        self.inodes = InodeTable(tree.root)
        self.gid = gid
        self.links_known = False
        """The kernel was told the modes of the virtual links."""
        self.retries = Retries()
        self._submitter = submitter

    def target(self, nodeid: int) -> Target | None:
        """What the kernel means by a node id."""
        return self.inodes.by_nodeid.get(nodeid) or self.virtual.by_nodeid.get(nodeid)

    def child(self, parent: Directory, name: bytes) -> Target | None:
        """Look up ``name`` in a directory, including files being created."""
        if parent is self.inodes.root:
            virtual = self.virtual.by_name.get(name)
            if virtual is not None:
                return virtual
        if parent.making is not None and name in parent.making:
            return parent.making[name]
        entry = parent.entry
        found = entry.children.get(name) if entry is not None and entry.children is not None else None
        return None if found is None else self.inodes.for_entry(found)

    def file_at(self, path: bytes) -> Entry | None:
        """The regular file at ``path``."""
        entry = self.tree.lookup(path)
        return entry if entry is not None and entry.children is None else None

    def path_of(self, inode: Inode) -> bytes | None:
        """Internal path; None for what is not in the tree any more."""
        if inode.entry is not None:
            return self.tree.path_of(inode.entry)
        if isinstance(inode, File) and inode.making and inode.parent is not None:
            return self.path_in(inode.parent, inode.name)
        return None

    def path_in(self, parent: Directory, name: bytes) -> bytes | None:
        """Path of a name in a directory; None if the directory is gone."""
        if parent.entry is None:
            return None
        directory = self.tree.path_of(parent.entry)
        return directory + b"/" + name if directory else name

    def expect_change(self, thread: int, path: bytes | None, is_directory: bool = False) -> None:
        """Tell the history who is about to change a path."""
        feed = self.tree.feed
        if feed is not None and path is not None:
            feed.expect(thread, path, is_directory)

    # Inodes that another node removed after the kernel looked them up

    def gone(self, thread: int, nodeid: int) -> int:
        """Return ESTALE, which makes the kernel retry the call, or ENOENT if this is the retry."""
        if self.retries.path_of(thread, nodeid) is not None:
            return ENOENT
        self.retries.begin(thread)
        return ESTALE

    def successor(self, thread: int, removed: Inode, path: bytes | None = None) -> Inode | int:
        """Return what replaced a removed inode at the path of a retried call, or else the errno of ``gone``.

        ``path``: where to look if the call is no retry.
        """
        path = self.retries.path_of(thread, removed.nodeid) or path
        entry = None if path is None else self.tree.lookup(path)
        if entry is None or (entry.children is None) != isinstance(removed, File):
            return self.gone(thread, removed.nodeid)
        return self.inodes.for_entry(entry)

    # Attributes

    def attributes(self, inode: Inode) -> tuple[bytes, int]:
        """Packed attributes and for how many seconds the kernel may keep them. They are about to be sent."""
        if inode.attr is not None:
            inode.told = True
            return inode.attr, DAY
        entry = inode.entry
        quorate = self._submitter.writable
        if entry is None:
            assert isinstance(inode, File)
            path = self.path_of(inode) or inode.name
            return loose_attributes(inode, path, gid=self.gid, quorate=quorate), 0
        path = self.tree.path_of(entry)
        if isinstance(inode, File) and inode.dirty:
            size, mtime = inode.size(), inode.time()
            return entry_attributes(entry, path, gid=self.gid, quorate=quorate, size=size, mtime=mtime), 0
        inode.attr = entry_attributes(
            entry, path, gid=self.gid, quorate=quorate, size=entry.size, mtime=entry.mtime
        )
        inode.told = True
        return inode.attr, DAY

    def provisional_entry(self, file: File, path: bytes, seconds: int) -> bytes:
        """The answer to CREATE for a file that is not in the tree yet; counts a lookup.

        The kernel caches mode and owner for ``seconds``, saving a query on each open. It refetches size and
        times after a write. Until the inode number is known, a query for it alone (``ls -i``) gets a
        provisional one.
        """
        file.lookups += 1
        attr = loose_attributes(file, path, gid=self.gid, quorate=self._submitter.writable)
        return entry_out(file.nodeid, attr, DAY, seconds)

    def virtual_attributes(self, entry: VirtualEntry) -> tuple[bytes, int]:
        """As ``attributes``. Texts are generated each time, links change with the quorum only."""
        mode = entry.mode_bits(self._submitter.writable)
        if entry.is_link:
            self.links_known = True
        attr = pack_attr(entry.ino, mode, size=len(entry.text()), gid=self.gid)
        return attr, DAY if entry.is_link else 0

    def entry_reply(self, target: Target) -> bytes:
        """The answer that tells the kernel of an inode; counts a lookup."""
        if isinstance(target, VirtualEntry):
            attr, valid = self.virtual_attributes(target)
        else:
            attr, valid = self.attributes(target)
            target.lookups += 1
        return entry_out(target.nodeid, attr, DAY, valid)

    def attr_reply(self, target: Target, thread: int = 0) -> Reply:
        """The answer to GETATTR."""
        if isinstance(target, VirtualEntry):
            return attr_out(*self.virtual_attributes(target))
        if target.removed:
            # For a file the name decides, as when it is opened
            successor = self.successor(thread, target, target.name if isinstance(target, File) else None)
            return successor if isinstance(successor, int) else attr_out(self.attributes(successor)[0], 0)
        return attr_out(*self.attributes(target))

    def setattr_reply(self, inode: Inode) -> Reply:
        """Build an uncacheable SETATTR reply: the kernel applies it despite newer invalidations."""
        if inode.entry is None and not isinstance(inode, File):
            # Removed since the change, which took effect: an error would make the kernel repeat it
            mode = mode_of(inode.name, directory=True, quorate=self._submitter.writable)
            return attr_out(pack_attr(PROVISIONAL_INO + inode.nodeid, mode, nlink=2, gid=self.gid), 0)
        return attr_out(self.attributes(inode)[0], 0)
