"""Bind a directory into the mount namespace of a running process."""

from __future__ import annotations

import ctypes
import os
from pathlib import Path

from lab.errors import LabError

_OPEN_TREE, _MOVE_MOUNT = 428, 429
_CLONE, _CLOEXEC, _EMPTY_PATH = 1, 0o2000000, 4
_HERE = -100


def mount_into(pid: int, directory: Path, place: str) -> None:
    """Mount ``directory`` at ``place`` as the process ``pid`` sees it. Raises LabError."""
    child = os.fork()  # a process with threads cannot change its mount namespace
    if child == 0:
        os._exit(0 if _mount(directory, pid, place) else 1)
    if os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) != 0:
        raise LabError(f"{directory} could not be mounted at {place} in the node.")


def _mount(directory: Path, init: int, place: str) -> bool:
    libc = ctypes.CDLL(None, use_errno=True)
    tree = libc.syscall(_OPEN_TREE, _HERE, bytes(directory), _CLONE | _CLOEXEC)
    namespace = os.open(f"/proc/{init}/ns/mnt", os.O_RDONLY)
    if tree < 0 or libc.setns(namespace, 0) != 0:
        return False
    return bool(libc.syscall(_MOVE_MOUNT, tree, b"", _HERE, place.encode(), _EMPTY_PATH) == 0)
