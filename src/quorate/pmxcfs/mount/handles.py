"""Open files."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Final

from quorate.pmxcfs.mount.inodes import File
from quorate.pmxcfs.mount.virtual import VirtualEntry

WRITES: Final = os.O_WRONLY | os.O_RDWR


class Handle:
    """An open file. ``text`` is a generated file's content at the time of opening."""

    __slots__ = ("at_once", "cut_at", "error", "first", "target", "text", "unflushed", "writes", "written")

    def __init__(self, target: File | VirtualEntry, flags: int, text: bytes = b"") -> None:
        self.target = target
        self.first: File | None = None
        """The originally opened inode if it was replaced; in-flight messages complete on it."""
        self.writes = bool(flags & WRITES)
        self.at_once = bool(flags & (os.O_SYNC | os.O_DSYNC))
        self.text = text
        self.cut_at = -1
        """End offset of the last write request if it had the maximum size: the call may continue there."""
        self.written = 0
        """Write requests since it was opened or last flushed."""
        self.error = 0
        """Errno of a failed message, for this handle's next fsync or close: each handle is told once."""
        self.unflushed = self.writes
        """Not flushed since the open or last write, so a later flush can report an error. Between the flush
        of close() and the release there is no caller to report to, and this handle has no outstanding data.
        """


class Handles:
    """Open files by FUSE file handle."""

    def __init__(self) -> None:
        self.by_number: dict[int, Handle] = {}
        self._next = 1

    def add(self, handle: Handle) -> int:
        """Register a handle and return its number."""
        number = self._next
        self._next += 1
        self.by_number[number] = handle
        return number

    def of(self, file: File) -> Iterator[Handle]:
        """Yield the file's handles, including those moved to a replacement inode."""
        for handle in self.by_number.values():
            if handle.target is file or handle.first is file:
                yield handle
