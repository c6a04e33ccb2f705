"""Detect whether a CPU is free for busy polling."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

RUNNABLE: Final = Path("/proc/loadavg")
"""Its fourth field is the number of runnable tasks and the total number of tasks."""


class SpareProcessors:
    """Check for a spare CPU on each busy-poll iteration; a call takes about two microseconds."""

    def __init__(self, path: Path = RUNNABLE, processors: int | None = None) -> None:
        self._processors = processors or len(os.sched_getaffinity(0))
        try:
            self._file = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        except OSError:
            self._processors = 0  # load unknown: never busy-poll

    def __call__(self) -> bool:
        """Return whether every runnable task, including the caller, has a CPU."""
        if self._processors < 2:
            return False
        try:
            return int(os.pread(self._file, 64, 0).split()[3].split(b"/")[0]) <= self._processors
        except (OSError, ValueError, IndexError):
            self._processors = 0
            return False
