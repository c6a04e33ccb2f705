"""Predict which threads write each file with a single call. Pure.

Content is normally sent as one message on close. For a single-write file it can be sent with the write,
overlapping with the close (decision 52). The prediction is based on the thread's previous file.
"""

from __future__ import annotations

from typing import Final

MAX_WRITERS: Final = 256
"""Threads remembered; beyond it the one that is known longest is forgotten."""


class Writers:
    """Threads (the kernel's ids of callers) whose last file took one write request."""

    def __init__(self) -> None:
        self._single: dict[int, None] = {}

    def wrote(self, thread: int, written: int) -> bool:
        """Record the file's ``written``-th write request; return whether the file is likely complete."""
        if written > 1:
            self._single.pop(thread, None)
            return False
        return thread in self._single

    def closed(self, thread: int, written: int) -> None:
        """Record that the thread closed a file after ``written`` write requests; 0 is ignored."""
        if written > 1:
            self._single.pop(thread, None)
        elif written and thread not in self._single:
            if len(self._single) >= MAX_WRITERS:
                del self._single[next(iter(self._single))]
            self._single[thread] = None
