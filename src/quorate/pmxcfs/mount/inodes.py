"""The inodes known to the kernel, one for each file or directory that it has looked up.

Tracks node ids, lookup counts, packed attributes, negative entries and buffered writes. Sends nothing.
"""

from __future__ import annotations

import stat
from collections.abc import Callable, Iterator
from typing import Final

from quorate.fuse.abi import ROOT_ID
from quorate.fuse.replies import pack_attr, pack_simple_attr
from quorate.pmxcfs.mount.file_states import MAKING, TRANSITIONS, Event, State
from quorate.pmxcfs.mount.write_buffer import Pending
from quorate.pmxcfs.tree.entry import Entry
from quorate.pmxcfs.tree.paths import is_hook_name, is_private

FIRST_TREE_NODEID: Final = 64
PROVISIONAL_INO: Final = 1 << 59
"""Added to the node id of a file that is not in the tree yet: its inode number is not known."""


class Inode:
    """What files and directories have in common. ``entry`` is None for what is not in the tree now."""

    __slots__ = ("attr", "entry", "lookups", "name", "nodeid", "told")

    def __init__(self, nodeid: int, entry: Entry | None) -> None:
        self.nodeid = nodeid
        self.entry = entry
        self.lookups = 0
        self.attr: bytes | None = None
        """Packed attributes, None when something changed since."""
        self.told = False
        """The kernel caches the attributes until they are invalidated."""
        self.name = b""
        """The former path of a removed inode, or the base name of a file being created."""

    @property
    def removed(self) -> bool:
        """Whether it is gone for good."""
        return self.entry is None

    @property
    def in_use(self) -> bool:
        """Whether the kernel knows it, or something about it is under way."""
        return self.lookups > 0


class Directory(Inode):
    """A directory that the kernel knows."""

    __slots__ = ("absent", "listed", "listing", "making")

    def __init__(self, nodeid: int, entry: Entry | None) -> None:
        super().__init__(nodeid, entry)
        self.listed = False
        """The kernel may hold the listing."""
        self.listing: list[Entry] | None = None
        """Children in order of inode number, None when they changed."""
        self.absent: set[bytes] | None = None
        """Names that the kernel was told do not exist."""
        self.making: dict[bytes, File] | None = None
        """Files being created in this directory."""

    @property
    def in_use(self) -> bool:
        return self.lookups > 0 or self.making is not None or self.nodeid == ROOT_ID

    def children(self) -> list[Entry]:
        """The directory's entries, ordered by inode number."""
        if self.listing is None:
            entry = self.entry
            children = entry.children if entry is not None else None
            self.listing = sorted(children.values(), key=_by_inode) if children else []
        return self.listing

    def appears(self, name: bytes) -> None:
        """Drop the negative entry for a name that a reply is about to report to the kernel."""
        if self.absent is not None:
            self.absent.discard(name)


class File(Inode):
    """A regular file that the kernel knows, with the content that is on its way to the tree."""

    __slots__ = (
        "cached",
        "done",
        "error",
        "inflight",
        "made",
        "moving",
        "opens",
        "parent",
        "pending",
        "provisional",
        "sent",
        "stale",
        "state",
        "truncates",
        "unlinked_content",
        "waiters",
        "when_moved",
    )

    def __init__(self, nodeid: int, entry: Entry | None) -> None:
        super().__init__(nodeid, entry)
        self.state = State.NEW if entry is None else State.STORED
        self.opens = 0
        self.cached = False
        """The kernel may hold pages of the file."""
        self.stale = False
        """Those pages are outdated and the kernel may not have been told yet."""
        self.made = 0
        """Modification time while it is not in the tree."""
        # During creation
        self.parent: Directory | None = None
        self.truncates = False
        """The create had O_TRUNC: should another node's file be there already, it is emptied."""
        self.provisional = False
        """The kernel was given provisional attributes, and nothing was written since."""
        # Content
        self.unlinked_content: bytearray | None = None
        """Of a removed file that is still open here (W26)."""
        self.pending: Pending | None = None
        """Written, and not sent yet."""
        self.inflight: list[Pending] = []
        """Sent, and not delivered yet."""
        self.error = 0
        """Errno of a failed message, for the next flush."""
        self.sent = 0
        self.done = 0
        self.waiters: list[tuple[int, Callable[[], None]]] = []
        self.moving = 0
        """Messages under way that rename, replace or remove it."""
        self.when_moved: list[Callable[[], None]] = []
        """Callbacks waiting for those messages."""

    @property
    def removed(self) -> bool:
        return self.state is State.GONE

    @property
    def making(self) -> bool:
        """Whether it is not in the tree yet."""
        return self.state in MAKING

    @property
    def dirty(self) -> bool:
        """Whether there is content that the tree does not have yet."""
        return self.pending is not None or bool(self.inflight)

    @property
    def in_use(self) -> bool:
        return (
            self.lookups > 0 or self.opens > 0 or self.sent > self.done or self.dirty or self.state in MAKING
        )

    def happened(self, event: Event) -> None:
        """Apply a state transition."""
        self.state = TRANSITIONS[self.state, event]

    def size(self) -> int:
        """Return the file's length, including buffered and in-flight writes."""
        if self.unlinked_content is not None:
            return len(self.unlinked_content)
        size = self.entry.size if self.entry is not None else 0
        for sent in self.inflight:
            size = sent.size(size)
        return self.pending.size(size) if self.pending is not None else size

    def content(self) -> bytes:
        """Return the file's content, including buffered and in-flight writes."""
        if self.unlinked_content is not None:
            return bytes(self.unlinked_content)
        content = self.entry.content() if self.entry is not None else b""
        for sent in self.inflight:
            content = sent.over(content)
        return self.pending.over(content) if self.pending is not None else content

    def time(self) -> int:
        """Return the mtime, including buffered and in-flight writes."""
        if self.pending is not None:
            return self.pending.time
        if self.inflight:
            return self.inflight[-1].time
        return self.entry.mtime if self.entry is not None else self.made

    def settle(self) -> None:
        """Count one completed message and run the callbacks waiting for it."""
        self.done += 1
        while self.waiters and self.waiters[0][0] <= self.done:
            self.waiters.pop(0)[1]()

    def when_done(self, then: Callable[[], None]) -> None:
        """Call ``then`` when all messages sent so far have completed; at once if none is in flight."""
        if self.moving:  # writes held during the rename or removal are not sent yet
            self.when_moved.append(then)
        elif self.done >= self.sent:
            then()
        else:
            self.waiters.append((self.sent, then))


def _by_inode(entry: Entry) -> int:
    return entry.inode


class InodeTable:
    """All inodes, by node id and by the tree's inode number."""

    def __init__(self, root: Entry) -> None:
        self.root = Directory(ROOT_ID, root)
        self.by_nodeid: dict[int, Inode] = {ROOT_ID: self.root}
        self.by_inode: dict[int, Inode] = {root.inode: self.root}
        self._next = FIRST_TREE_NODEID

    def __iter__(self) -> Iterator[Inode]:
        return iter(list(self.by_nodeid.values()))

    def directory(self, nodeid: int) -> Directory | None:
        """The directory of that node id, if it is one that is in the tree."""
        found = self.by_nodeid.get(nodeid)
        return found if isinstance(found, Directory) and found.entry is not None else None

    def directory_of(self, entry: Entry) -> Directory | None:
        """The kernel's inode of a directory, if it knows one."""
        found = self.by_inode.get(entry.inode)
        return found if isinstance(found, Directory) else None

    def for_entry(self, entry: Entry) -> Inode:
        """The entry's inode, made if there is none. The caller counts the lookup."""
        inode = self.by_inode.get(entry.inode)
        if inode is None:
            kind = File if entry.children is None else Directory
            inode = self.by_inode[entry.inode] = self.by_nodeid[self._next] = kind(self._next, entry)
            self._next += 1
        return inode

    def for_file(self, entry: Entry) -> File:
        """As ``for_entry``, for a regular file."""
        inode = self.for_entry(entry)
        assert isinstance(inode, File)
        return inode

    def new_file(self, parent: Directory, name: bytes) -> File:
        """An inode for a file whose CREATE is about to be sent."""
        file = self.by_nodeid[self._next] = File(self._next, None)
        self._next += 1
        file.parent = parent
        file.name = name
        if parent.making is None:
            parent.making = {}
        parent.making[name] = file
        return file

    def created(self, file: File, entry: Entry | None) -> bool:
        """Record the result of a new file's CREATE; ``entry`` is the file that now exists, if any.

        Return False if the kernel already knows that file as another inode: the two cannot be merged.
        """
        file.attr = None
        parent = file.parent
        if parent is not None and parent.making is not None:
            if parent.making.get(file.name) is file:
                del parent.making[file.name]
            if not parent.making:
                parent.making = None
                self.drop_if_unused(parent)
        if entry is None or entry.inode in self.by_inode:
            file.happened(Event.FAILED)
            return entry is None
        file.happened(Event.CREATED)
        file.entry = entry
        file.parent = None
        self.by_inode[entry.inode] = file
        return True

    def detach(self, entry: Entry, path: bytes) -> Inode | None:
        """The entry left the tree. Its inode, if the kernel knows one, keeps the content while it is open.

        ``path``: where it was; decides who may still read it.
        """
        inode = self.by_inode.pop(entry.inode, None)
        if inode is None:
            return None
        inode.name = path
        if isinstance(inode, File):
            inode.made = entry.mtime
            if inode.opens:
                inode.unlinked_content = bytearray(inode.content())
            inode.happened(Event.REMOVED_OPEN if inode.opens else Event.REMOVED)
            inode.pending = None
        elif isinstance(inode, Directory):
            inode.listing = None
        inode.entry = None
        inode.attr = None
        self.drop_if_unused(inode)
        return inode

    def renumber(self, entry: Entry, path: bytes) -> None:
        """Retire the node id of a directory that another node moved away from ``path``.

        The kernel allows a directory one name, and fails a call with ESTALE if it finds a known one under
        another name while it cannot take the locks to move it. Files being created move with the directory.
        """
        former = self.directory_of(entry)
        if former is None:
            return
        making, former.making = former.making, None
        self.detach(entry, path)
        if making:
            directory = self.for_entry(entry)
            assert isinstance(directory, Directory)
            directory.making = making
            for file in making.values():
                file.parent = directory

    def closed(self, file: File) -> None:
        """Nobody has the file open any more."""
        if file.state is State.UNLINKED:
            file.happened(Event.CLOSED)
            file.unlinked_content = None
        if not file.lookups:
            self.drop_if_unused(file)

    def forget(self, nodeid: int, count: int) -> None:
        """The kernel dropped ``count`` lookups."""
        inode = self.by_nodeid.get(nodeid)
        if inode is not None and nodeid != ROOT_ID:
            inode.lookups = max(0, inode.lookups - count)
            self.drop_if_unused(inode)

    def drop_if_unused(self, inode: Inode) -> None:
        """Forget an inode that neither the kernel nor anything under way needs."""
        if inode.in_use:
            return
        self.by_nodeid.pop(inode.nodeid, None)
        if inode.entry is not None and self.by_inode.get(inode.entry.inode) is inode:
            del self.by_inode[inode.entry.inode]

    def attributes_changed(self) -> None:
        """Drop all packed attributes, because file modes depend on quorum."""
        for inode in self.by_nodeid.values():
            inode.attr = None


def mode_of(path: bytes, *, directory: bool, quorate: bool) -> int:
    """Type and permission bits of a tree entry (core 1.9)."""
    if not path and directory:
        return stat.S_IFDIR | 0o755
    private = is_private(path)
    if directory:
        return stat.S_IFDIR | ((0o777 if quorate else 0o555) & (0o700 if private else 0o755))
    bits = 0o666 if quorate else 0o444
    if is_hook_name(path.rpartition(b"/")[2]):
        bits |= 0o100
    return stat.S_IFREG | (bits & (0o700 if private else 0o750))


def entry_attributes(entry: Entry, path: bytes, *, gid: int, quorate: bool, size: int, mtime: int) -> bytes:
    """Packed attributes of a tree entry (core 1.8, 1.9)."""
    directory = entry.children is not None
    mode = mode_of(path, directory=directory, quorate=quorate)
    if not path:
        return pack_attr(ROOT_ID, mode, nlink=2, gid=gid)
    if directory:
        return pack_simple_attr(entry.inode, mode, 0, mtime, 2, gid)
    return pack_simple_attr(entry.inode, mode, size, mtime, 1, gid)


def loose_attributes(file: File, path: bytes, *, gid: int, quorate: bool) -> bytes:
    """Packed attributes of a file that is not in the tree: not yet, or not any more."""
    mode = mode_of(path, directory=False, quorate=quorate)
    nlink = 0 if file.unlinked_content is not None else 1
    return pack_simple_attr(PROVISIONAL_INO + file.nodeid, mode, file.size(), file.time(), nlink, gid)
