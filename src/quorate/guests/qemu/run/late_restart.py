"""Remembers to start a VM again that shuts down only after its reboot, migration or backup has given up."""

from __future__ import annotations

from typing import Final

from quorate.base.errors import raising
from quorate.guests.core.errors import GuestError
from quorate.guests.qemu.run.runtime import LATE_RESTART, RuntimeFiles
from quorate.node.host import Host

WATCH_SECONDS: Final = 3600.0
"""A guest that stops later than this has probably ignored the request, and stops for another reason."""


def request(host: Host, vmid: int) -> None:
    """Call it with the VM's lock. Raises GuestError."""
    with raising(GuestError, OSError):
        RuntimeFiles(host.settings, vmid).write(LATE_RESTART, str(host.clock.monotonic() + WATCH_SECONDS))


def withdraw(host: Host, vmid: int) -> None:
    RuntimeFiles(host.settings, vmid).path(LATE_RESTART).unlink(missing_ok=True)


def is_due(host: Host, vmid: int) -> bool:
    try:
        deadline = float(RuntimeFiles(host.settings, vmid).path(LATE_RESTART).read_text())
    except FileNotFoundError:
        return False
    return host.clock.monotonic() < deadline
