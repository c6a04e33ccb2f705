"""System calls on namespaces that Python 3.11 lacks. They raise OSError."""

from __future__ import annotations

import ctypes
import os
from pathlib import Path
from typing import Final

from quorate.base.process.syscalls import call_libc

MOUNT: Final = 0x20000
USER: Final = 0x10000000

_RECURSIVE_SLAVE: Final = 0x4000 | 0x80000
_NO_SETUID: Final = 0x2


def enter(pidfd: int, kinds: int) -> None:
    """Join namespaces of a process. The caller must have a single thread."""
    call_libc("setns", pidfd, kinds)


def unshare_mounts() -> None:
    """Continue in a copy of the mount namespace, which follows the original but does not change it."""
    call_libc("unshare", MOUNT)
    call_libc("mount", None, b"/", None, ctypes.c_ulong(_RECURSIVE_SLAVE), None)


def mount_tmpfs(directory: Path, options: str) -> None:
    """Mount a tmpfs on which devices and programs work, unlike on /run."""
    call_libc(
        "mount", b"none", os.fsencode(directory), b"tmpfs", ctypes.c_ulong(_NO_SETUID), options.encode()
    )
