"""System calls on namespaces that Python 3.11 lacks. They raise OSError."""

from __future__ import annotations

import ctypes
import os
from pathlib import Path
from typing import Final

MOUNT: Final = 0x20000
USER: Final = 0x10000000

_RECURSIVE_SLAVE: Final = 0x4000 | 0x80000
_NO_SETUID: Final = 0x2

_libc = ctypes.CDLL(None, use_errno=True)


def enter(pidfd: int, kinds: int) -> None:
    """Join namespaces of a process. The caller must have a single thread."""
    _call("setns", pidfd, kinds)


def unshare_mounts() -> None:
    """Continue in a copy of the mount namespace, which follows the original but does not change it."""
    _call("unshare", MOUNT)
    _call("mount", None, b"/", None, ctypes.c_ulong(_RECURSIVE_SLAVE), None)


def mount_tmpfs(directory: Path, options: str) -> None:
    """Mount a tmpfs on which devices and programs work, unlike on /run."""
    _call("mount", b"none", os.fsencode(directory), b"tmpfs", ctypes.c_ulong(_NO_SETUID), options.encode())


def _call(function: str, *arguments: object) -> None:
    if getattr(_libc, function)(*arguments) != 0:
        code = ctypes.get_errno()
        raise OSError(code, f"{function}: {os.strerror(code)}")
