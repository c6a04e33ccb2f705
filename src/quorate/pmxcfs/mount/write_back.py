"""Write-back buffering of local writes until the file is flushed.

One CREATE and one WRITE message per file, however many calls made it (W1), sent back to back. Other handles
of this node see file and content at once; other nodes when it was flushed, at the latest ``MAX_AGE`` later.
"""

from __future__ import annotations

import errno
import logging
import os
from collections.abc import Callable
from typing import Final

from quorate.pmxcfs.base.wire import FsMessage, FsOp
from quorate.pmxcfs.mount.file_states import Event, State
from quorate.pmxcfs.mount.handles import Handles
from quorate.pmxcfs.mount.inodes import Directory, File
from quorate.pmxcfs.mount.namespace import Namespace, Target
from quorate.pmxcfs.mount.notices import Notices
from quorate.pmxcfs.mount.submitter import Submitter
from quorate.pmxcfs.mount.write_buffer import MAX_FILE_SIZE, Pending
from quorate.pmxcfs.tree import send_checks
from quorate.pmxcfs.tree.entry import ChangeOp

log = logging.getLogger(__name__)

MAX_AGE: Final = 1.0
"""Seconds for which writes to a file that stays open are buffered."""

MAX_UNSENT: Final = 64
"""Files with content that was not sent; beyond it the oldest is sent. Bounds the memory to 64 MiB."""


class WriteBack:
    """Buffers writes, sends them and tracks them until delivery."""

    def __init__(
        self,
        space: Namespace,
        submitter: Submitter,
        notices: Notices,
        handles: Handles,
        *,
        now: Callable[[], float],
        mono: Callable[[], float],
    ) -> None:
        self._space = space
        self._submitter = submitter
        self._notices = notices
        self._handles = handles
        self._now = now
        self._mono = mono
        self._unsent: dict[File, float] = {}

    @property
    def busy(self) -> bool:
        """Whether file changes are in flight."""
        return any(
            isinstance(each, File) and (each.inflight or each.making or each.moving)
            for each in self._space.inodes
        )

    def time(self) -> int:
        """Return the current time as a 32-bit mtime."""
        return int(self._now()) & 0xFFFFFFFF

    # Changing

    def new_file(self, parent: Directory, name: bytes, *, truncates: bool) -> File:
        """A file that is open before its CREATE is sent."""
        file = self._space.inodes.new_file(parent, name)
        file.made = self.time()
        file.truncates = truncates
        parent.appears(name)
        return file

    def write(self, file: File, offset: int, data: bytes) -> None:
        """Buffer a validated write."""
        if file.unlinked_content is not None:
            file.made = self.time()
            _write_into(file.unlinked_content, offset, data)
            return
        first = file.truncates and file.pending is None and file.entry is None and not file.inflight
        pending = self._pend(file)
        if first:
            pending.truncate(0)
        if not pending.write(offset, data):
            pending = self._pend_more(file)
            pending.write(offset, data)
        pending.time = int(self._now()) & 0xFFFFFFFF
        file.provisional = False
        file.attr = None

    def truncate(self, file: File, size: int) -> int:
        """Buffer a truncation; return 0 or an errno."""
        refused = self._submitter.refusal()
        if refused:
            return refused
        if size > MAX_FILE_SIZE:
            return errno.EFBIG
        content = file.unlinked_content
        if content is not None:
            del content[size:]
            content.extend(bytes(size - len(content)))
            return 0
        path = self._space.path_of(file)
        if path is None:
            return errno.ENOENT
        fault = send_checks.precheck_truncate(self._space.tree, path, size)
        if fault:
            return -fault
        if not self._pend(file).truncate(size):
            self._pend_more(file).truncate(size)
        assert file.pending is not None
        file.pending.time = self.time()
        file.provisional = False
        file.attr = None
        return 0

    def keep(self, file: File) -> None:
        """Track the file as having unsent changes, which bounds how long they are buffered."""
        if file in self._unsent:
            return
        if len(self._unsent) >= MAX_UNSENT:
            self.push(next(iter(self._unsent)))
        self._unsent[file] = self._mono()

    # Sending. Nothing is waited for.

    def push(self, file: File) -> None:
        """Send the file's buffered changes."""
        self._unsent.pop(file, None)
        if file.moving:
            return
        pending = file.pending
        if pending is None or pending.empty:
            file.pending = None
            self.announce(file)
            return
        file.pending = None
        path = self._space.path_of(file)
        if path is None:
            self.announce(file)
            if file.unlinked_content is None:
                self.failed(file, errno.ENOENT)  # its directory is gone: there is nowhere to put it
            return
        size = 0
        if pending.exact and not pending.data:  # shortened, unless there is nothing to shorten (W8)
            hollow = file.entry is not None and file.entry.size_without_data and not file.inflight
            size = 0 if hollow else file.size()
        offset, data, truncate = pending.payload(size)
        file.inflight.append(pending)
        file.sent += 1
        message = FsMessage(FsOp.WRITE, path, None, data, offset, truncate)
        if file.state is not State.NEW:
            self._submitter.submit(message, lambda result: self._written(file, pending, result), pending.time)
            return
        file.happened(Event.SENT)
        file.sent += 1
        self._submitter.submit_together(
            (FsMessage(FsOp.CREATE, path), lambda result: self._created(file, path, result)),
            (message, lambda result: self._written(file, pending, result)),
            time=pending.time,
        )

    def hold(self, *targets: Target | None) -> Callable[[], None]:
        """Hold writes to ``targets`` while a message that renames, replaces or removes them is in flight.

        By delivery, their path could name another file. Call the returned function when the message
        completes.
        """
        files = [target for target in targets if isinstance(target, File)]
        for file in files:
            file.moving += 1

        def release() -> None:
            for file in files:
                file.moving -= 1
                if file.moving:
                    continue
                entry = file.entry
                if entry is None or self._space.tree.by_inode.get(entry.inode) is entry:
                    self.push(file)
                # else it is gone, and takes its content along as soon as the mount is told
                waiting, file.when_moved = file.when_moved, []
                for then in waiting:
                    file.when_done(then)

        return release

    def announce(self, file: File) -> None:
        """Send the CREATE of a new file, if that was kept back, without its content."""
        if file.state is not State.NEW:
            return
        file.happened(Event.SENT)
        file.sent += 1
        path = self._space.path_of(file)
        if path is None:  # its directory was removed meanwhile
            self._created(file, file.name, -errno.ENOENT)
            return
        message = FsMessage(FsOp.CREATE, path)
        self._submitter.submit(message, lambda result: self._created(file, path, result), file.made)

    def push_old(self) -> None:
        """Send changes buffered for longer than MAX_AGE; call a few times a second."""
        limit = self._mono() - MAX_AGE
        for file, since in list(self._unsent.items()):
            if since > limit:
                break
            self.push(file)

    def push_all(self) -> None:
        """Send all buffered changes at shutdown."""
        for file in list(self._unsent):
            self.push(file)

    # Completions

    def failed(self, file: File, code: int) -> None:
        """Report a failed create or write to all handles that have the file open for writing."""
        file.error = file.error or code
        told = False
        for handle in self._handles.of(file):
            if handle.writes:
                handle.error = handle.error or code
                told = told or handle.unflushed
        if not told and not file.waiters:
            self.untold(file, code)

    def untold(self, file: File, code: int) -> None:
        """Log an error that can no longer be returned to a program."""
        path = os.fsdecode(self._space.path_of(file) or file.name)
        log.warning(
            "what was written to '%s' is not stored (%s), and the program that wrote it is gone",
            path,
            os.strerror(code),
        )

    def _created(self, file: File, path: bytes, result: int) -> None:
        """Handle the result of the CREATE for an already open file."""
        parent, name = file.parent, file.name
        entry = self._space.file_at(path) if result in (0, -errno.EEXIST) else None
        if self._space.inodes.created(file, entry) and entry is not None:
            if result == 0:
                self._notices.acknowledge(ChangeOp.CREATE, entry.inode)
            else:  # another node was first: it is that file that was opened
                self._notices.pages(file)
                if file.truncates and file.pending is None and not file.inflight:
                    self._empty(file)
        else:
            if entry is not None:  # another node was first, with a file that the kernel knows already
                self._hand_over(file, self._space.inodes.for_file(entry), path)
            else:
                self.failed(file, -result if result not in (0, -errno.EEXIST) else errno.EBUSY)
                file.pending = None
            self._notices.name(parent, name)
            file.name = path  # as for any removed file: a stale open follows it to the successor
        if file.provisional:
            file.provisional = file.told = False
            self._notices.node(file.nodeid)
        self._came_back(file)

    def _hand_over(self, file: File, successor: File, path: bytes) -> None:
        """Move a new file's handles and buffer to ``successor``; in-flight writes reach it by path."""
        file.name = path  # where getattr finds the successor
        for handle in self._handles.of(file):
            if handle.target is file:
                handle.target = successor
                handle.first = file
                file.opens -= 1
                successor.opens += 1
        if file.pending is not None:
            pending, file.pending = file.pending, None
            self._unsent.pop(file, None)
            if successor.moving:
                self._pend_whole(successor, pending.over(successor.content()))
            else:
                self.push(successor)
                successor.pending = pending
                self.push(successor)
        elif file.truncates and not file.inflight:
            self._empty(successor)
        self._notices.pages(successor)

    def _written(self, file: File, sent: Pending, result: int) -> None:
        """Handle a WRITE's result, possibly out of order: one may fail while others wait (core 7.6)."""
        file.inflight.remove(sent)
        file.attr = None
        if result >= 0 and file.entry is not None:
            self._notices.acknowledge(ChangeOp.WRITE, file.entry.inode)
        elif result < 0 and file.unlinked_content is None:
            self.failed(file, -result)
            self._notices.pages(file)
        self._came_back(file)

    def _came_back(self, file: File) -> None:
        file.settle()
        if not file.lookups:
            self._space.inodes.drop_if_unused(file)

    # Helpers

    def _empty(self, file: File) -> None:
        self._pend(file).truncate(0)
        self.push(file)

    def _pend(self, file: File) -> Pending:
        if file.done >= file.sent:
            file.error = 0  # from an earlier message, already reported to its writers
        if file.pending is None:
            self.keep(file)
            file.pending = Pending()
        return file.pending

    def _pend_more(self, file: File) -> Pending:
        """Return a new buffer for a change that cannot be merged into the current one."""
        if file.moving and file.pending is not None:  # that cannot be sent now
            return self._pend_whole(file, file.content())
        self.push(file)
        return self._pend(file)

    def _pend_whole(self, file: File, content: bytes) -> Pending:
        """Buffer the whole file as one message, into which any change can be merged."""
        pending = file.pending = Pending()
        pending.truncate(0)
        pending.write(0, content)
        pending.time = self.time()
        return pending


def _write_into(content: bytearray, offset: int, data: bytes) -> None:
    if offset > len(content):
        content.extend(bytes(offset - len(content)))
    content[offset : offset + len(data)] = data
