"""Directory listings. OPENDIR fails with ENOSYS, so the kernel caches them until invalidated."""

from __future__ import annotations

import errno
import stat
from collections.abc import Iterator
from typing import Final

from quorate.fuse import requests as r
from quorate.fuse.abi import ROOT_ID
from quorate.fuse.operations import Reply
from quorate.fuse.replies import dirent, direntplus, negative_entry
from quorate.pmxcfs.mount.answers import Answers
from quorate.pmxcfs.mount.inodes import Directory
from quorate.pmxcfs.mount.names import Names
from quorate.pmxcfs.mount.namespace import Namespace
from quorate.pmxcfs.mount.virtual import VirtualEntry
from quorate.pmxcfs.tree.entry import Entry

DOT: Final = 1
DOTDOT: Final = 2
FIRST_VIRTUAL: Final = 3
FIRST_ENTRY: Final = 64
"""Offsets in a directory: ``.``, ``..``, virtual entries of the root, then 64 + inode. They stay valid
whatever is created or removed between two reads of one listing."""

_NO_ENTRY: Final = negative_entry(0)


class Listings:
    """One method for each operation, as in ``quorate.fuse.operations``."""

    def __init__(self, space: Namespace, answers: Answers, names: Names) -> None:
        self._space = space
        self._answers = answers
        self._names = names

    def readdir(self, request: r.Request, body: r.ReadIn) -> Reply:
        return self._list(request, body, plus=False)

    def readdirplus(self, request: r.Request, body: r.ReadIn) -> Reply:
        return self._list(request, body, plus=True)

    def _list(self, request: r.Request, body: r.ReadIn, *, plus: bool) -> Reply:
        found = self._space.inodes.by_nodeid.get(request.nodeid)
        if found is None or found.entry is None:
            return b""
        if not isinstance(found, Directory):
            return errno.ENOTDIR
        if found.making:  # the kernel may keep the listing: it must not lack what is being created
            handler = self.readdirplus if plus else self.readdir
            again = self._answers.again(handler, request, body)
            # A listing counts lookups, which the kernel would never release after an interrupt.
            self._names.when_made(found, lambda: again() if self._answers.waits(request) else None)
            return None
        found.listed = True
        records: list[bytes] = []
        room = body.size
        for child, ino, offset, mode, name in self._children(found, found.entry, body.offset):
            if plus:
                room -= 152 + (len(name) + 7 & ~7)
                if room < 0:
                    break
                records.append(direntplus(self._plus_entry(child), ino, offset, mode, name))
            else:
                record = dirent(ino, offset, mode, name)
                room -= len(record)
                if room < 0:
                    break
                records.append(record)
        return b"".join(records)

    def _children(
        self, directory: Directory, entry: Entry, after: int
    ) -> Iterator[tuple[Entry | VirtualEntry | None, int, int, int, bytes]]:
        """What follows offset ``after``: the entry, inode number, its offset, type bits, name."""
        is_root = directory is self._space.inodes.root
        if after < DOT:
            yield None, entry.inode or ROOT_ID, DOT, stat.S_IFDIR, b"."
        if after < DOTDOT:
            yield None, entry.parent or ROOT_ID, DOTDOT, stat.S_IFDIR, b".."
        virtual = self._space.virtual.by_name
        if is_root and after < FIRST_ENTRY:
            for number, each in enumerate(virtual.values(), FIRST_VIRTUAL):
                if number > after:
                    yield each, each.ino, number, each.type_bits, each.name
        for child in _from(directory.children(), after - FIRST_ENTRY):
            if is_root and child.name in virtual:
                continue
            mode = stat.S_IFREG if child.children is None else stat.S_IFDIR
            yield child, child.inode, FIRST_ENTRY + child.inode, mode, child.name

    def _plus_entry(self, found: Entry | VirtualEntry | None) -> bytes:
        if found is None:
            return _NO_ENTRY
        inodes = self._space.inodes
        return self._space.entry_reply(inodes.for_entry(found) if isinstance(found, Entry) else found)


def _from(children: list[Entry], inode: int) -> list[Entry]:
    """Children with a higher inode number than that."""
    if inode <= 0:
        return children
    low, high = 0, len(children)
    while low < high:
        middle = (low + high) // 2
        if children[middle].inode <= inode:
            low = middle + 1
        else:
            high = middle
    return children[low:]
