"""Compile the small C libraries that the lab preloads into the programs that run nodes."""

from __future__ import annotations

import hashlib
from pathlib import Path

from lab.packages import ensure_packages
from lab.progress import run_step
from lab.roots.archive import building
from lab.roots.base import CACHE

BUILD_MIB = 1


def ensure_library(source: Path, title: str, *flags: str) -> Path:
    """Return the cached library, compiling it first if needed. Raises LabError."""
    digest = hashlib.sha256(source.read_bytes() + " ".join(flags).encode()).hexdigest()[:12]
    target = CACHE / f"{source.stem.replace('_', '-')}-{digest}"
    with building(target, title, BUILD_MIB) as partial:
        if partial:
            ensure_packages(["gcc", "libc6-dev"])
            argv = ["gcc", "-O2", "-Wall", "-shared", "-fPIC", "-Wl,-z,now", *flags, "-o", "preload.so"]
            run_step(f"Compiling {title}", [*argv, str(source)], log=CACHE / "preload.log", cwd=partial)
    return target / "preload.so"
