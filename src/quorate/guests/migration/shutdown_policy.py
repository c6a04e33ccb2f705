"""Shuts a container down for a migration or reboot. If it is too slow, the task fails without a kill."""

from __future__ import annotations

from typing import Final

from quorate.config.availability.ha_state import NOT_KILLED
from quorate.guests.core.guest import MigrationOptions
from quorate.guests.core.local import local_guests
from quorate.guests.core.startup import graceful_stop_limit
from quorate.guests.lxc.run import control
from quorate.guests.lxc.run.unit import ShutdownTimeoutError
from quorate.guests.migration import late_stop
from quorate.node.host import Host

_RESTARTED: Final = "If it still stops, it is started again"


def prepare_shutdown(host: Host, vmid: int, options: MigrationOptions, default: int) -> int:
    """Return the timeout for a running container's migration. Raises CfsError."""
    if options.timeout is not None:
        return options.timeout
    guests = local_guests(host.cfs, host.node, lambda _: None)
    return next((graceful_stop_limit(guest, default) for guest in guests if guest.vmid == vmid), default)


def shut_down(host: Host, vmid: int, timeout: int | None) -> None:
    """Shut a container down for its migration. Raises GuestError."""
    try:
        control.shutdown(host, vmid, timeout=timeout, skiplock=True)
    except ShutdownTimeoutError as err:
        late_stop.watch(host, vmid)
        raise ShutdownTimeoutError(
            f"CT {vmid} did not shut down within {timeout} s, and a move or {NOT_KILLED}. {_RESTARTED}."
            f" Raise 'down' in its option 'startup', or run 'pct stop {vmid}'"
        ) from err


def reboot(host: Host, vmid: int, timeout: int | None) -> None:
    """Shut a container down and start it again. Raises GuestError."""
    try:
        control.reboot(host, vmid, timeout=timeout)
    except ShutdownTimeoutError as err:
        late_stop.watch(host, vmid)
        raise ShutdownTimeoutError(f"{err}. {_RESTARTED}") from err
