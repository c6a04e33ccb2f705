"""Lets confined VMs use the blocks that ext4 reserves for root, as a QEMU that is root does."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

from quorate.base.process.syscalls import call_libc, check_result, libc
from quorate.storage.backends.files.vm_rights import GROUP

NEARLY_FULL: Final = 1 << 30
"""With fewer bytes left outside the reserve, guests may already depend on it."""

_NODE_DATA: Final = Path("/var/lib")
_FSCONFIG, _FSPICK = 431, 433
_SET_STRING, _RECONFIGURE = 1, 7
_CURRENT_DIRECTORY, _CLOSE_ON_EXEC = -100, 1


def share_reserve(path: Path) -> None:
    """Set ``resgid`` of the file's ext4 until it is unmounted. Raises OSError.

    On the file system that holds the cluster's database, the reserve keeps guests from stopping the node. It
    stays root's unless guests depend on it. So does one that an administrator has given to another group.
    """
    device, space = path.stat().st_dev, os.statvfs(path)
    if space.f_bfree == space.f_bavail or not _has_reserve_for_root_alone(device):
        return
    if device == _NODE_DATA.stat().st_dev and space.f_bavail * space.f_frsize >= NEARLY_FULL:
        return
    real = Path(os.path.realpath(path))
    top = next((each for each in reversed(real.parents) if each.stat().st_dev == device), real)
    # Unlike 'mount -o remount', this does not pass on the flags of a service's read-only view
    context = libc.syscall(_FSPICK, _CURRENT_DIRECTORY, os.fsencode(top), _CLOSE_ON_EXEC)
    check_result(min(context, 0), top)
    try:
        call_libc("syscall", _FSCONFIG, context, _SET_STRING, b"resgid", str(GROUP).encode(), 0)
        call_libc("syscall", _FSCONFIG, context, _RECONFIGURE, None, None, 0)
    finally:
        os.close(context)


def _has_reserve_for_root_alone(device: int) -> bool:
    mounts = Path("/proc/self/mountinfo").read_text(errors="replace")
    pattern = rf"^\d+ \d+ {os.major(device)}:{os.minor(device)} .* - ext[234] \S+ (rw\S*)$"
    found = re.search(pattern, mounts, re.MULTILINE)
    return found is not None and re.search(r"\bresgid=[1-9]", found[1]) is None
