"""Recognize the kernel's retry of a path-based call, so that it does not get a second ESTALE.

After ESTALE the kernel looks up every component of the path again and repeats the call, but only once. If
another node replaces the name again in between, a second ESTALE would reach the program. Requests carry node
ids, not paths, so the lookups that follow an ESTALE are recorded for each thread.
"""

from __future__ import annotations

from typing import Final

MAX_THREADS: Final = 1024
"""Threads whose retries are recorded; the oldest record is dropped. Nothing reports the end of a call."""
MAX_LOOKUPS: Final = 32
"""Lookups recorded after one ESTALE: enough for the two paths of a rename, with symbolic links."""


class Retries:
    """The paths that each thread looked up after its last ESTALE."""

    def __init__(self) -> None:
        self.by_thread: dict[int, list[tuple[int, bytes]]] = {}

    def begin(self, thread: int) -> None:
        """Start a new record: the thread is about to get ESTALE."""
        self.by_thread.pop(thread, None)
        if len(self.by_thread) >= MAX_THREADS:
            del self.by_thread[next(iter(self.by_thread))]
        self.by_thread[thread] = []

    def record(self, thread: int, nodeid: int, path: bytes) -> None:
        """Record a lookup by a thread in ``by_thread``; one too many ends its record."""
        lookups = self.by_thread[thread]
        if len(lookups) < MAX_LOOKUPS:
            lookups.append((nodeid, path))
        else:
            del self.by_thread[thread]

    def path_of(self, thread: int, nodeid: int) -> bytes | None:
        """Return the path under which the thread's retry found the node id; None if this is no retry."""
        for found, path in reversed(self.by_thread.get(thread, [])):
            if found == nodeid:
                return path
        return None
