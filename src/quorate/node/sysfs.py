"""Reads and writes the kernel's device attributes."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Final

from quorate.base.errors import QuorateError
from quorate.base.process.commands import CommandError, start

WRITE_TIMEOUT: Final = 60.0
"""Seconds. Unbinding a storage controller flushes its disks; some GPUs take half a minute to reset."""


class DeviceError(QuorateError):
    """A device is missing or in use, or the kernel refused to change it."""


class DriverHangsError(DeviceError):
    """A write has not returned, and may still take effect."""


def read_attribute(path: Path) -> str:
    """Return an attribute's text; empty if the device lacks it or has just been unplugged."""
    try:
        return path.read_text(errors="replace").strip()
    except OSError:
        return ""


def link_name(path: Path) -> str | None:
    """Return the last component of a link's target, such as a device's driver; None without the link."""
    try:
        return path.readlink().name
    except OSError:
        return None


def write_attribute(path: Path, text: str) -> None:
    """Write an attribute. Raises DeviceError.

    A driver can block the writer uninterruptibly, so a child process writes, and is abandoned at the timeout.
    """
    what = f"unable to write '{text.strip()}' to '{path}'"
    argv = ["dd", f"of={path}", "conv=nocreat,notrunc", "status=none"]
    try:
        writer = start(argv, stdin=subprocess.PIPE, stderr=subprocess.PIPE)
    except CommandError as err:
        raise DeviceError(f"{what}: {err}") from err
    try:
        _, stderr = writer.communicate(text.encode(), timeout=WRITE_TIMEOUT)
    except subprocess.TimeoutExpired as err:
        writer.kill()
        raise DriverHangsError(f"{what}: no response for {WRITE_TIMEOUT:g} s, see 'dmesg'") from err
    if writer.returncode != 0:
        raise DeviceError(f"{what}: {stderr.decode(errors='replace').strip().rpartition(': ')[2]}")
