"""The kernel's operations on names: lookup, mkdir, unlink, rmdir, rename.

What the kernel knows but the tree has no more is answered with ESTALE: the kernel then walks the path again,
asking for every name, and so finds what another node has put there meanwhile (a file replaced as a whole was
never absent). The kernel retries a call only once, so the retry gets ENOENT instead (see ``retries``).
"""

from __future__ import annotations

import errno
import stat
from collections.abc import Callable
from typing import Any, Final

from quorate.fuse import requests as r
from quorate.fuse.operations import Handler, Reply
from quorate.fuse.replies import DAY, entry_out, negative_entry
from quorate.pmxcfs.base.wire import FsMessage, FsOp
from quorate.pmxcfs.mount.answers import Answers
from quorate.pmxcfs.mount.files import Files
from quorate.pmxcfs.mount.inodes import Directory, File, mode_of
from quorate.pmxcfs.mount.namespace import Namespace, Target
from quorate.pmxcfs.mount.notices import Notices
from quorate.pmxcfs.mount.submitter import Submitter
from quorate.pmxcfs.mount.write_back import WriteBack
from quorate.pmxcfs.tree import send_checks
from quorate.pmxcfs.tree.entry import ChangeOp

MAX_ABSENT: Final = 1024
"""Negative entries tracked per directory. Further misses return an uncached ENOENT."""


class Names:
    """One method for each operation, as in ``quorate.fuse.operations``."""

    def __init__(
        self,
        space: Namespace,
        submitter: Submitter,
        answers: Answers,
        notices: Notices,
        write_back: WriteBack,
        files: Files,
    ) -> None:
        self._space = space
        self._submitter = submitter
        self._answers = answers
        self._notices = notices
        self._write_back = write_back
        self._files = files

    def lookup(self, request: r.Request, body: r.LookupIn) -> Reply:
        parent = self._space.inodes.by_nodeid.get(request.nodeid)
        if not isinstance(parent, Directory):
            return errno.ESTALE if parent is None else errno.ENOTDIR
        if parent.entry is None:
            return self._lookup_in_removed(request, parent, body.name)
        found = self._space.child(parent, body.name)
        if found is not None:
            retries = self._space.retries
            if request.pid in retries.by_thread:
                retries.record(request.pid, found.nodeid, self._space.path_in(parent, body.name) or b"")
            return self._space.entry_reply(found)
        if parent.absent is None:
            parent.absent = set()
        if len(parent.absent) >= MAX_ABSENT:
            return errno.ENOENT
        parent.absent.add(body.name)
        return negative_entry(DAY)

    def forget(self, request: r.Request, body: r.ForgetIn) -> None:
        self._space.inodes.forget(request.nodeid, body.nlookup)

    def batch_forget(self, request: r.Request, body: r.BatchForgetIn) -> None:
        for nodeid, count in body.items:
            self._space.inodes.forget(nodeid, count)

    def readlink(self, request: r.Request, body: r.NoBody) -> Reply:
        entry = self._space.virtual.by_nodeid.get(request.nodeid)
        return entry.target if entry is not None and entry.target is not None else errno.EINVAL

    def mkdir(self, request: r.Request, body: r.MkdirIn) -> Reply:
        parent = self._directory(request, request.nodeid, body.name)
        if isinstance(parent, int):
            return parent
        if self._waits_for_create(parent, body.name, self.mkdir, request, body):
            return None
        refused = self._submitter.refusal()
        if refused:
            return refused
        path = self._space.path_in(parent, body.name)
        assert path is not None
        fault = send_checks.precheck_mkdir(self._space.tree, path)
        if fault:
            return -fault

        def then() -> Reply:
            entry = self._space.tree.lookup(path)
            if entry is None or entry.children is None:
                return errno.ENOENT
            self._notices.acknowledge(ChangeOp.MKDIR, entry.inode)
            parent.appears(body.name)
            return self._space.entry_reply(self._space.inodes.for_entry(entry))

        self._space.expect_change(request.pid, path, True)
        self._answers.send(FsMessage(FsOp.MKDIR, path), request, then)
        return None

    def mknod(self, request: r.Request, body: r.MknodIn) -> Reply:
        if not stat.S_ISREG(body.mode):
            return errno.ENOSYS
        parent = self._directory(request, request.nodeid, body.name)
        if isinstance(parent, int):
            return parent
        if self._waits_for_create(parent, body.name, self.mknod, request, body):
            return None
        return self._submitter.refusal() or self._files.mknod_regular(request, parent, body.name)

    def unlink(self, request: r.Request, body: r.UnlinkIn) -> Reply:
        return self._remove(self.unlink, request, body)

    def rmdir(self, request: r.Request, body: r.UnlinkIn) -> Reply:
        return self._remove(self.rmdir, request, body)

    def rename(self, request: r.Request, body: r.RenameIn) -> Reply:
        parent = self._directory(request, request.nodeid, body.oldname)
        if isinstance(parent, int):
            return parent
        target = self._directory(request, body.newdir, body.newname)
        if isinstance(target, int):
            return target
        for directory, name in ((parent, body.oldname), (target, body.newname)):
            if self._waits_for_create(directory, name, self.rename, request, body):
                return None
        refused = self._submitter.refusal()
        if refused:
            return refused
        path, to = self._space.path_in(parent, body.oldname), self._space.path_in(target, body.newname)
        assert path is not None
        assert to is not None
        moved, replaced = self._space.child(parent, body.oldname), self._space.child(target, body.newname)
        if path == to:  # the kernel asks only when it dropped the name between its two lookups
            return b"" if moved is not None else errno.ENOENT
        fault = send_checks.precheck_rename(self._space.tree, path, to)
        if fault:
            return -fault
        for each in (moved, replaced):
            if self._waits_for_children(each, self.rename, request, body):
                return None
        if isinstance(moved, File):
            self._write_back.push(moved)

        def then() -> Reply:
            entry = self._space.tree.lookup(to)
            if entry is not None:
                self._notices.acknowledge(ChangeOp.RENAME, entry.inode)
                # Invalidate before replying, so that the new name never appears with the old mode.
                directory = entry.children is not None
                old, new = (mode_of(each, directory=directory, quorate=True) for each in (path, to))
                inode = self._space.inodes.by_inode.get(entry.inode)
                if old != new and inode is not None:
                    inode.attr = None
                    self._notices.attributes(inode)
            target.appears(body.newname)
            return b""

        locks = (each.nodeid for each in (moved, replaced) if each is not None)
        back = self._write_back.hold(moved, replaced)
        for name in (path, to):
            self._space.expect_change(request.pid, name, isinstance(moved, Directory))
        self._answers.send(FsMessage(FsOp.RENAME, path, to), request, then, body.newdir, *locks, back=back)
        return None

    # Helpers

    def _lookup_in_removed(self, request: r.Request, parent: Directory, name: bytes) -> Reply:
        """Look the name up at the path that the directory had; the kernel must not cache the result.

        ESTALE is no option: the kernel does not retry the last lookup of a mkdir or mknod.
        """
        path = parent.name + b"/" + name
        entry = self._space.tree.lookup(path)
        if entry is None:
            return errno.ENOENT
        inode = self._space.inodes.for_entry(entry)
        if request.pid in self._space.retries.by_thread:
            self._space.retries.record(request.pid, inode.nodeid, path)
        inode.lookups += 1
        return entry_out(inode.nodeid, self._space.attributes(inode)[0], 0, 0)

    def _remove(self, handler: Handler, request: r.Request, body: r.UnlinkIn) -> Reply:
        parent = self._directory(request, request.nodeid, body.name)
        if isinstance(parent, int):
            return parent
        if self._waits_for_create(parent, body.name, handler, request, body):
            return None
        refused = self._submitter.refusal()
        if refused:
            return refused
        assert parent.entry is not None
        assert parent.entry.children is not None
        entry = parent.entry.children.get(body.name)
        if entry is None:
            return errno.ENOENT
        known = self._space.inodes.by_inode.get(entry.inode)
        if self._waits_for_children(known, handler, request, body):
            return None
        path = self._space.tree.path_of(entry)
        fault = send_checks.precheck_delete(self._space.tree, path)
        if fault:
            return -fault
        inode = entry.inode

        def then() -> Reply:
            self._notices.acknowledge(ChangeOp.DELETE, inode)
            return b""

        locks = () if known is None else (known.nodeid,)
        back = self._write_back.hold(known)
        self._space.expect_change(request.pid, path, entry.is_directory)
        self._answers.send(FsMessage(FsOp.DELETE, path), request, then, *locks, back=back)
        return None

    def _directory(self, request: r.Request, nodeid: int, name: bytes | None = None) -> Directory | int:
        """The directory of that node id, or the errno of the refusal. ``name`` is to be changed there."""
        found = self._space.inodes.by_nodeid.get(nodeid)
        if found is None or found.entry is None:
            return self._space.gone(request.pid, nodeid)
        if not isinstance(found, Directory):
            return errno.ENOTDIR
        if name is not None and found is self._space.inodes.root and name in self._space.virtual.by_name:
            return errno.EACCES
        return found

    def _waits_for_create(
        self, parent: Directory, name: bytes, handler: Handler, request: r.Request, body: Any
    ) -> bool:
        """Defer the request and return True if a CREATE of this name is pending."""
        file = parent.making.get(name) if parent.making else None
        if file is None:
            return False
        self._write_back.push(file)
        file.when_done(self._answers.again(handler, request, body))
        return True

    def _waits_for_children(
        self, target: Target | None, handler: Handler, request: r.Request, body: Any
    ) -> bool:
        """Defer the request and return True if files are being created in the directory."""
        if not isinstance(target, Directory) or not target.making:
            return False
        self.when_made(target, self._answers.again(handler, request, body))
        return True

    def when_made(self, directory: Directory, then: Callable[[], None]) -> None:
        """Send the directory's pending CREATEs; call ``then`` after the first. It must check for more."""
        making = list((directory.making or {}).values())
        for file in making:
            self._write_back.announce(file)
        making[0].when_done(then)
