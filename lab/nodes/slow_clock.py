"""The slowed-down clock of emulated machines.

Emulated code runs ten or more times slower, but the timeouts of daemons are fixed. With a slower clock they
hold, also on a busy machine. All nodes of a lab share this clock, so they agree about the time.
"""

from __future__ import annotations

import hashlib
import time
from pathlib import Path

from lab.packages import ensure_packages
from lab.progress import run_step
from lab.roots.archive import building
from lab.roots.base import CACHE

DIVISOR = 5
"""Seconds on the machine for one second in a node. Our daemons then start with a tenth of a core."""
SOURCE = Path(__file__).with_suffix(".c")
BUILD_MIB = 1


def ensure_library() -> Path:
    """Return the library that QEMU preloads, compiling it first if needed. Raises LabError."""
    target = CACHE / f"slow-clock-{DIVISOR}-{hashlib.sha256(SOURCE.read_bytes()).hexdigest()[:12]}"
    with building(target, "the nodes' clock", BUILD_MIB) as partial:
        if partial:
            ensure_packages(["gcc", "libc6-dev"])
            argv = ["gcc", "-O2", "-Wall", "-shared", "-fPIC", f"-DDIVISOR={DIVISOR}", "-o", "clock.so"]
            run_step("Compiling the nodes' clock", [*argv, str(SOURCE)], log=CACHE / "clock.log", cwd=partial)
    return target / "clock.so"


def current_time(started: float) -> str:
    """Return the present UTC time on a slow clock that was correct at the timestamp ``started``."""
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(started + (time.time() - started) / DIVISOR))
