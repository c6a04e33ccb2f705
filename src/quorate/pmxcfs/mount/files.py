"""The kernel's operations on content: open, create, read, write, flush."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from typing import Final

from quorate.fuse import requests as r
from quorate.fuse.abi import ENTRY_HEAD, MAX_WRITE as LARGEST_REQUEST, OPEN_OUT, PAGE_SIZE, Fopen
from quorate.fuse.notifier import pages_of
from quorate.fuse.operations import Reply
from quorate.fuse.replies import create_out, open_out, write_out
from quorate.pmxcfs.base.wire import FsMessage, FsOp
from quorate.pmxcfs.mount.answers import Answers
from quorate.pmxcfs.mount.file_states import State
from quorate.pmxcfs.mount.handles import WRITES, Handle, Handles
from quorate.pmxcfs.mount.inodes import Directory, File
from quorate.pmxcfs.mount.namespace import Namespace, Target
from quorate.pmxcfs.mount.notices import Notices
from quorate.pmxcfs.mount.single_writers import Writers
from quorate.pmxcfs.mount.submitter import Submitter
from quorate.pmxcfs.mount.virtual import VirtualEntry, write_debug
from quorate.pmxcfs.mount.write_back import WriteBack
from quorate.pmxcfs.mount.write_buffer import acceptable
from quorate.pmxcfs.tree import send_checks
from quorate.pmxcfs.tree.entry import ChangeOp
from quorate.pmxcfs.tree.paths import CLUSTER_CONFIG, guest_config
from quorate.pmxcfs.tree.tree import MAX_TOTAL_SIZE

_FRESH: Final = int(Fopen.NOFLUSH | Fopen.KEEP_CACHE)
_STALE: Final = int(Fopen.NOFLUSH)
"""How a file is opened for reading, with or without the pages that the kernel holds."""

PROVISIONAL_SECONDS: Final = 1
"""Attribute cache timeout for a file being created; the original uses this for every file."""


class Files:
    """One method for each operation, as in ``quorate.fuse.operations``."""

    def __init__(
        self,
        space: Namespace,
        submitter: Submitter,
        answers: Answers,
        notices: Notices,
        handles: Handles,
        write_back: WriteBack,
    ) -> None:
        self._space = space
        self._submitter = submitter
        self._answers = answers
        self._notices = notices
        self._handles = handles
        self._write_back = write_back
        self._writers = Writers()

    # Opening

    def open(self, request: r.Request, body: r.OpenIn) -> Reply:
        target = self._space.target(request.nodeid)
        if target is None:
            return errno.ESTALE
        if isinstance(target, VirtualEntry):
            return self._open_virtual(target, body.flags)
        if not isinstance(target, File):
            return errno.EACCES if target is self._space.inodes.root else errno.EISDIR
        direct = False
        if target.entry is None and not target.making:
            # Another node replaced the file since the kernel looked its name up: the name decides, as in the
            # original. The kernel's pages are of the old file, so they are not used.
            successor = self._space.successor(request.pid, target, target.name)
            if isinstance(successor, File):
                target, direct = successor, True
            elif isinstance(successor, int) and target.removed:
                return successor
        file, flags = target, body.flags
        return self._truncated(
            request, file, flags, lambda: open_out(*self._open(file, flags, direct=direct))
        )

    def create(self, request: r.Request, body: r.CreateIn) -> Reply:
        parent = self._space.inodes.directory(request.nodeid)
        if parent is None:
            return self._space.gone(request.pid, request.nodeid)
        found = self._space.child(parent, body.name)
        if found is not None:
            return self._open_existing(request, found, body.flags)
        refused = self._submitter.refusal()
        if refused:
            return refused
        path = self._space.path_in(parent, body.name)
        assert path is not None
        fault = send_checks.precheck_create(self._space.tree, path)
        if fault:
            return -fault
        guest = guest_config(path)
        if guest is not None and self._space.tree.guests.taken_elsewhere(guest):
            return errno.EEXIST
        self._space.expect_change(request.pid, path)
        flushed = body.flags & WRITES
        if not flushed or body.flags & os.O_EXCL or guest is not None or path == CLUSTER_CONFIG:
            self._create_and_wait(request, parent, body, path)
            return None
        file = self._write_back.new_file(parent, body.name, truncates=bool(body.flags & os.O_TRUNC))
        handle, how = self._open(file, body.flags)
        if self._submitter.gathers:
            self._write_back.keep(file)
            file.provisional = file.told = True
            return create_out(self._space.provisional_entry(file, path, PROVISIONAL_SECONDS), handle, how)
        self._write_back.announce(file)
        if file.state is State.GONE:  # refused at once
            self._handles.by_number[handle].error = 0  # reported by this reply
            self._close(handle)
            return file.error or errno.EIO
        return create_out(self._space.entry_reply(file), handle, how)

    def mknod_regular(self, request: r.Request, parent: Directory, name: bytes) -> Reply:
        """mknod of a regular file works as create (core 1.11)."""
        path = self._space.path_in(parent, name)
        if path is None:
            return errno.ENOENT
        fault = send_checks.precheck_create(self._space.tree, path)
        if fault:
            return -fault

        def then() -> Reply:
            file = self._created(parent, name, path)
            return errno.ENOENT if file is None else self._space.entry_reply(file)

        self._space.expect_change(request.pid, path)
        self._answers.send(FsMessage(FsOp.CREATE, path), request, then)
        return None

    # Content

    def read(self, request: r.Request, body: r.ReadIn) -> Reply:
        handle = self._handles.by_number.get(body.fh)
        if handle is None:
            return errno.EBADF
        target = handle.target
        end = body.offset + body.size
        if isinstance(target, VirtualEntry):
            return handle.text[body.offset : end]
        if target.entry is None or target.dirty:
            return target.content()[body.offset : end]
        return target.entry.read(body.offset, body.size)

    def write(self, request: r.Request, body: r.WriteIn) -> Reply:
        handle = self._handles.by_number.get(body.fh)
        if handle is None:
            return errno.EBADF
        file = handle.target
        if isinstance(file, VirtualEntry):
            taken = write_debug(body.offset, body.data) if file.writable else -errno.EIO
            return write_out(taken) if taken >= 0 else -taken
        refused = self._submitter.refusal()
        if refused:
            return refused
        offset = body.offset
        if body.flags & os.O_APPEND:
            offset = file.size()  # the kernel's idea of it may be older than the last change by another node
        goes_on = offset == handle.cut_at and not body.flags & os.O_APPEND  # lines stay whole
        count = acceptable(offset, len(body.data), goes_on=goes_on)
        if count == 0:
            return errno.EFBIG
        end = offset + count
        handle.cut_at = end if count > LARGEST_REQUEST - PAGE_SIZE else -1
        handle.unflushed = True
        handle.written += 1
        state = file.state
        if state is State.GONE:
            return file.error or errno.ENOENT
        total = self._space.tree.total_size
        if total + end > MAX_TOTAL_SIZE and state is not State.UNLINKED:  # perhaps: only then look closely
            size = file.size()
            if end > size and total + end - size > MAX_TOTAL_SIZE:
                return errno.ENOSPC
        self._write_back.write(file, offset, body.data if count == len(body.data) else body.data[:count])
        if state is State.UNLINKED:
            return write_out(count)
        if file.cached:
            self._notices.pages(file)
        if not (handle.at_once or self._is_cluster_config(file)):
            if self._writers.wrote(request.pid, handle.written) and self._submitter.gathers:
                self._write_back.push(file)
            return write_out(count)
        self._write_back.push(file)
        locks = (request.nodeid, pages_of(request.nodeid))
        self._answer_when_done(request, handle, file, write_out(count), locks)
        return None

    def flush(self, request: r.Request, body: r.FlushIn) -> Reply:
        handle = self._handles.by_number.get(body.fh)
        if handle is not None:
            self._writers.closed(request.pid, handle.written)
            handle.written = 0
            handle.cut_at = -1
        return self._complete(request, handle, ())

    def fsync(self, request: r.Request, body: r.FsyncIn) -> Reply:
        handle = self._handles.by_number.get(body.fh)
        if handle is not None:
            handle.cut_at = -1
        return self._complete(request, handle, (request.nodeid,))

    def release(self, request: r.Request, body: r.ReleaseIn) -> Reply:
        self._close(body.fh)
        return b""

    def opened(self, number: int) -> File | None:
        """Return the regular file behind a handle."""
        handle = self._handles.by_number.get(number)
        target = None if handle is None else handle.target
        return target if isinstance(target, File) else None

    def answer_stored(self, request: r.Request, file: File, reply: Callable[[], Reply]) -> None:
        """Send the file's buffered writes; reply after delivery, or with the error."""
        self._write_back.push(file)

        def finished() -> None:
            error, file.error = file.error, 0
            if error:
                self._answers.answer(request, error)
            elif self._answers.waits(request):
                self._answers.answer_safe(request, reply(), (request.nodeid,))
            else:  # the kernel keeps the old size, for after an open it learns the new one by the answer only
                self._notices.content(file)

        file.when_done(finished)

    def unheard(self, request: r.Request, reply: bytes) -> None:
        """Release the handle and inode of an undelivered reply, because the kernel never will.

        Also invalidate the size or name that the reply would have updated.
        """
        body = request.body
        if isinstance(body, r.OpenIn | r.CreateIn):
            number = OPEN_OUT.unpack_from(reply, len(reply) - OPEN_OUT.size)[0]
            handle = self._handles.by_number.get(number)
            if handle is not None and isinstance(handle.target, File) and body.flags & os.O_TRUNC:
                self._notices.content(handle.target)
            self._close(number)
        if isinstance(body, r.CreateIn | r.MkdirIn | r.MknodIn):
            self._space.inodes.forget(ENTRY_HEAD.unpack_from(reply)[0], 1)
            self._notices.name(self._space.inodes.directory(request.nodeid), body.name)

    # Helpers

    def _open_virtual(self, target: VirtualEntry, flags: int) -> Reply:
        if target.is_link:
            return errno.EACCES
        if flags & os.O_TRUNC and not target.writable:
            return errno.EIO
        return open_out(self._handles.add(Handle(target, flags, target.text())), Fopen.DIRECT_IO)

    def _open_existing(self, request: r.Request, found: Target, flags: int) -> Reply:
        """CREATE of a name that exists: the kernel did not know it yet."""
        if flags & os.O_EXCL:
            return errno.EEXIST
        if isinstance(found, VirtualEntry):
            opened = self._open_virtual(found, flags)
            return self._space.entry_reply(found) + opened if isinstance(opened, bytes) else opened
        if not isinstance(found, File):
            return errno.EISDIR
        return self._truncated(request, found, flags, lambda: self._entry_and_handle(found, flags))

    def _truncated(self, request: r.Request, file: File, flags: int, then: Callable[[], Reply]) -> Reply:
        """The answer to an open, after the truncation that it may ask for."""
        if flags & (WRITES | os.O_TRUNC):
            self._space.expect_change(request.pid, self._space.path_of(file))
        if flags & os.O_TRUNC:
            refused = self._write_back.truncate(file, 0)
            if refused:
                return refused
            if not flags & WRITES:  # neither a write nor a flush will follow
                self.answer_stored(request, file, then)
                return None
        return then()

    def _open(self, file: File, flags: int, *, direct: bool = False) -> tuple[int, int]:
        """A handle and the kernel's flags for it.

        Handles that write bypass the page cache. So a ``write()`` comes as one request, which is taken or
        refused as a whole; through the cache it is cut where a page ends. And a shared writable mapping is
        refused (ENODEV, core 1.11). ``direct``: so does this one, since the kernel took it for another file.
        """
        file.opens += 1
        number = self._handles.add(Handle(file, flags))
        if direct or flags & WRITES:
            if file.opens == 1 and not direct:  # the kernel drops the pages as it opens the file
                file.cached = file.stale = False
            return number, Fopen.DIRECT_IO
        how = _STALE if file.stale else _FRESH
        file.stale = False
        file.cached = True
        return number, how

    def _entry_and_handle(self, file: File, flags: int) -> Reply:
        handle, how = self._open(file, flags)
        return create_out(self._space.entry_reply(file), handle, how)

    def _close(self, number: int) -> None:
        handle = self._handles.by_number.pop(number, None)
        if handle is None or isinstance(handle.target, VirtualEntry):
            return
        file = handle.target
        if handle.error and handle.unflushed:
            self._write_back.untold(file, handle.error)
        if handle.writes and (file.pending is not None or file.state is State.NEW):
            self._write_back.push(file)
        file.opens -= 1
        if not file.opens:
            self._space.inodes.closed(file)

    def _create_and_wait(self, request: r.Request, parent: Directory, body: r.CreateIn, path: bytes) -> None:
        """Create a file synchronously, for names that must be claimed before the caller continues."""

        def done(result: int) -> None:
            if (
                result == -errno.EEXIST
                and not body.flags & os.O_EXCL
                and self._space.file_at(path) is not None
            ):
                found = self._space.child(parent, body.name)
                self._answers.answer(
                    request, self._open_existing(request, found, body.flags) if found else errno.EBUSY
                )
            elif result < 0:
                self._answers.answer_safe(request, -result, (request.nodeid,))
            elif self._answers.waits(request):
                file = self._created(parent, body.name, path)
                reply = errno.ENOENT if file is None else self._entry_and_handle(file, body.flags)
                self._answers.answer_safe(request, reply, (request.nodeid,))

        self._submitter.submit(FsMessage(FsOp.CREATE, path), done)

    def _created(self, parent: Directory, name: bytes, path: bytes) -> File | None:
        """The file that an own CREATE made, of which the kernel will know from the answer."""
        entry = self._space.file_at(path)
        if entry is None:
            return None
        self._notices.acknowledge(ChangeOp.CREATE, entry.inode)
        parent.appears(name)
        return self._space.inodes.for_file(entry)

    def _complete(self, request: r.Request, handle: Handle | None, locks: tuple[int, ...]) -> Reply:
        """Send the buffered writes and reply once all are delivered."""
        if handle is None or isinstance(handle.target, VirtualEntry) or not handle.writes:
            return b""
        self._write_back.push(handle.target)
        self._answer_when_done(request, handle, handle.target, b"", locks)
        return None

    def _answer_when_done(
        self, request: r.Request, handle: Handle, file: File, reply: bytes, locks: tuple[int, ...]
    ) -> None:
        def finished() -> None:
            told = self._answers.waits(request)  # else a signal ended the call, and it may be repeated
            if told:
                handle.unflushed = False
            if handle.error:
                error = handle.error
                if told:
                    handle.error = 0
                    if not file.waiters:  # else it may be truncate(2) that waits, which has no handle
                        file.error = 0
                self._answers.answer(request, error)
                return
            self._answers.answer_safe(request, reply, locks)

        if handle.first is None:
            file.when_done(finished)
        else:
            handle.first.when_done(lambda: file.when_done(finished))

    def _is_cluster_config(self, file: File) -> bool:
        """Return whether the file is corosync.conf. Runs on every write, so the name is checked first."""
        name = file.name if file.entry is None else file.entry.name
        return name == CLUSTER_CONFIG and self._space.path_of(file) == CLUSTER_CONFIG
