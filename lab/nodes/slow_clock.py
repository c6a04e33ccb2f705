"""The slowed-down clock of emulated machines.

Emulated code runs ten or more times slower, but the timeouts of daemons are fixed. With a slower clock they
hold, also on a busy machine. All nodes of a lab share this clock, so they agree about the time.
"""

from __future__ import annotations

import time
from pathlib import Path

from lab.nodes import preload

DIVISOR = 5
"""Seconds on the machine for one second in a node. Our daemons then start with a tenth of a core."""
SOURCE = Path(__file__).with_suffix(".c")


def ensure_library() -> Path:
    """Return the library that QEMU preloads, compiling it first if needed. Raises LabError."""
    return preload.ensure_library(SOURCE, "the nodes' clock", f"-DDIVISOR={DIVISOR}")


def current_time(started: float) -> str:
    """Return the present UTC time on a slow clock that was correct at the timestamp ``started``."""
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(started + (time.time() - started) / DIVISOR))
