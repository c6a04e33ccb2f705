"""A network namespace for one test; use it inside `private_mounts`."""

from __future__ import annotations

import contextlib
import ctypes
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

from tests.support.private_mounts import mount

CLONE_NEWNET = 0x4000_0000

_libc = ctypes.CDLL(None, use_errno=True)


@contextlib.contextmanager
def private_network(sysfs: Path) -> Iterator[None]:
    """Enter a new namespace with only a loopback device, and mount its sysfs at ``sysfs``."""
    before = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    try:
        assert _libc.unshare(CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        sysfs.mkdir(exist_ok=True)
        mount("sysfs", sysfs, "sysfs")
        yield
    finally:
        assert _libc.setns(before, CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())
        os.close(before)
