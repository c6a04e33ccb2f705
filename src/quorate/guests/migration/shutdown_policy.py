"""How long a migration waits for a container's shutdown, and whether it then kills the container.

The drain records decide that, not a parameter: HA's orders carry none, and HA repeats failed moves by itself.
"""

from __future__ import annotations

from typing import Final

from quorate.base.errors import raising
from quorate.cfs.maintenance import read_drains
from quorate.guests.core.errors import GuestError
from quorate.guests.core.guest import MigrationOptions
from quorate.guests.core.local import local_guests
from quorate.guests.core.startup import graceful_stop_limit
from quorate.guests.lxc.run import control
from quorate.guests.lxc.run.runtime import RunFiles
from quorate.guests.lxc.run.unit import ShutdownTimeoutError
from quorate.guests.migration import late_stop
from quorate.node.host import Host

NOT_KILLED: Final = "a drain does not kill it"
"""Identifies that failure in the result of a task or an HA job, also on another node."""


def prepare_shutdown(host: Host, vmid: int, options: MigrationOptions, default: int) -> int:
    """Return the timeout for a running container, and spare it if either node has a drain.

    Raises CfsError and GuestError.
    """
    if read_drains(host.cfs, (host.node, options.target)):
        with raising(GuestError, OSError):
            RunFiles(host.settings, vmid).spared.touch()
    if options.timeout is not None:
        return options.timeout
    guests = local_guests(host.cfs, host.node, lambda _: None) if is_spared(host, vmid) else []
    return next((graceful_stop_limit(guest, default) for guest in guests if guest.vmid == vmid), default)


def is_spared(host: Host, vmid: int) -> bool:
    return RunFiles(host.settings, vmid).spared.exists()


def shut_down(host: Host, vmid: int, timeout: int | None) -> None:
    """Shut a container down, and kill it after the timeout unless it is spared. Raises GuestError."""
    try:
        control.shutdown(host, vmid, timeout=timeout, force=not is_spared(host, vmid), skiplock=True)
    except ShutdownTimeoutError as err:
        late_stop.watch(host, vmid)
        raise ShutdownTimeoutError(
            f"CT {vmid} did not shut down within {timeout} s, and {NOT_KILLED}. If it still stops, it is"
            f" started again. Raise 'down' in its option 'startup', or run 'pct stop {vmid}'"
        ) from err
