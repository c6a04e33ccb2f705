"""The kernel's operations on attributes: stat, chmod, chown, truncate, utimens, statfs (core 1.9, 1.11)."""

from __future__ import annotations

import errno
from typing import Final

from quorate.fuse import requests as r
from quorate.fuse.abi import Fattr
from quorate.fuse.operations import Reply
from quorate.fuse.replies import statfs_out
from quorate.pmxcfs.base.wire import FsMessage, FsOp
from quorate.pmxcfs.mount.answers import Answers
from quorate.pmxcfs.mount.files import Files
from quorate.pmxcfs.mount.inodes import File, Inode
from quorate.pmxcfs.mount.namespace import Namespace
from quorate.pmxcfs.mount.notices import Notices
from quorate.pmxcfs.mount.submitter import Submitter
from quorate.pmxcfs.mount.virtual import VirtualEntry
from quorate.pmxcfs.mount.write_back import WriteBack
from quorate.pmxcfs.tree.entry import ChangeOp
from quorate.pmxcfs.tree.paths import is_lock_path, is_private
from quorate.pmxcfs.tree.tree import MAX_ENTRIES, MAX_TOTAL_SIZE

BLOCK: Final = 4096
PRESENT_SECONDS: Final = 60
"""Tolerance for treating a timestamp as current: a program reads the clock before renewing its lock."""


class Attributes:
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

    def getattr(self, request: r.Request, body: r.GetattrIn) -> Reply:
        target = self._space.target(request.nodeid)
        return errno.ESTALE if target is None else self._space.attr_reply(target, request.pid)

    def setattr(self, request: r.Request, body: r.SetattrIn) -> Reply:
        target = self._space.target(request.nodeid)
        if target is None:
            return errno.ESTALE
        valid = body.valid
        if isinstance(target, Inode) and target.entry is None:
            current = self._current(target, request, body)
            if isinstance(current, int):
                return current
            target = current
        if valid & Fattr.MODE:
            private = isinstance(target, Inode) and is_private(self._space.path_of(target) or b"")
            if body.mode & 0o7777 != (0o600 if private else 0o640):
                return errno.EPERM
        if (valid & Fattr.UID and body.uid != 0) or (valid & Fattr.GID and body.gid != self._space.gid):
            return errno.EPERM
        if isinstance(target, VirtualEntry):
            return self._set_virtual(target, valid)
        if valid & Fattr.SIZE:
            if not isinstance(target, File):
                return errno.EACCES
            self._space.expect_change(request.pid, self._space.path_of(target))
            refused = self._write_back.truncate(target, body.size)
            if refused:
                return refused
            if not valid & Fattr.FH:  # truncate(2): no flush will follow
                file = target
                self._files.answer_stored(request, file, lambda: self._changed(request, file))
                return None
        elif valid & (Fattr.MTIME | Fattr.ATIME):
            return self._set_time(target, request, body)
        if target.nodeid != request.nodeid:
            return self._changed(request, target)
        return self._space.attr_reply(target)

    def statfs(self, request: r.Request, body: r.NoBody) -> Reply:
        tree = self._space.tree
        blocks = MAX_TOTAL_SIZE // BLOCK
        free = max(0, blocks - -(-tree.total_size // BLOCK))
        return statfs_out(
            blocks=blocks,
            free=free,
            available=free,
            files=MAX_ENTRIES,
            files_free=max(0, MAX_ENTRIES - len(tree)),
        )

    def _current(self, inode: Inode, request: r.Request, body: r.SetattrIn) -> Inode | int:
        """Return what a SETATTR for an inode outside the tree applies to, or an errno."""
        opened = self._files.opened(body.fh) if body.valid & Fattr.FH else None
        if opened is not None:  # may be the file that had replaced this one when it was opened
            return opened
        if not inode.removed:
            return inode
        if not isinstance(inode, File) and is_lock_path(inode.name):
            # A lock of the same name has another holder, perhaps on this node: never renew that one
            return self._space.gone(request.pid, inode.nodeid)
        return self._space.successor(request.pid, inode)

    def _changed(self, request: r.Request, inode: Inode) -> Reply:
        """Build the reply; if the request named the inode's predecessor, also invalidate the inode."""
        if inode.nodeid != request.nodeid:
            self._notices.content(inode)
        return self._space.setattr_reply(inode)

    def _set_virtual(self, target: VirtualEntry, valid: int) -> Reply:
        if valid & Fattr.SIZE and not target.writable:
            return errno.EACCES if target.is_link else errno.EIO
        if valid & (Fattr.MTIME | Fattr.ATIME) and not valid & Fattr.SIZE:
            return errno.EACCES
        return self._space.attr_reply(target)

    def _set_time(self, inode: Inode, request: r.Request, body: r.SetattrIn) -> Reply:
        """utimens. The modification time alone may be set too; the original ignores that (W26)."""
        if inode is self._space.inodes.root:
            return errno.EACCES
        if isinstance(inode, File):
            if inode.making or inode.moving:
                self._write_back.push(inode)
                inode.when_done(self._answers.again(self.setattr, request, body))
                return None
            if inode.unlinked_content is not None:
                return self._space.attr_reply(inode)
        if not body.valid & Fattr.MTIME:
            return self._space.setattr_reply(inode)
        refused = self._submitter.refusal()
        if refused:
            return refused
        path, entry = self._space.path_of(inode), inode.entry
        if path is None or entry is None:
            return errno.ENOENT
        if isinstance(inode, File):
            self._write_back.push(inode)
        now = self._write_back.time()
        mtime = now if body.valid & Fattr.MTIME_NOW else body.mtime & 0xFFFFFFFF
        is_lock = entry.children is not None and is_lock_path(path)
        if is_lock and now < entry.mtime and abs(now - mtime) <= PRESENT_SECONDS:
            # All nodes refuse a time before the lock's (core 1.12): after its clock was set back a holder
            # could not renew it until that time had come again.
            mtime = entry.mtime

        def then() -> Reply:
            if is_lock and self._space.tree.by_inode.get(entry.inode) is None:
                return errno.ENOENT  # the message names a path: the caller's own lock was gone on delivery
            self._notices.acknowledge(ChangeOp.MTIME, entry.inode)
            inode.attr = None
            return self._changed(request, inode)

        if mtime == 0 and is_lock:

            def unlocked(result: int) -> None:
                if result < 0:
                    self._answers.answer(request, -result)
                elif self._answers.waits(request):
                    self._answers.answer_safe(request, self._space.setattr_reply(inode), (request.nodeid,))

            if self._submitter.unlock(path, unlocked):
                return None
        self._answers.send(FsMessage(FsOp.MTIME, path, offset=mtime), request, then)
        return None
