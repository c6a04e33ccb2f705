"""A QMP connection that stays open across many commands and reconnects on demand."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from quorate.guests.qemu.qmp.monitor import Monitor
from quorate.node.host import Host

OTHERS_SECONDS: Final = 30.0
"""How long another client may hold the monitor."""


class KeptMonitor:
    """Saves the time of a new connection for each command, which matters while the guest is paused.

    Consoles and the status daemon cannot use the monitor meanwhile: close it whenever there is time.
    """

    def __init__(self, host: Host, vmid: int, connect_timeout: float = OTHERS_SECONDS) -> None:
        self._host, self._vmid, self._connect_timeout = host, vmid, connect_timeout
        self._monitor: Monitor | None = None

    def open(self) -> Monitor:
        """Return the connection, connecting first if necessary. Raises MonitorError."""
        if self._monitor is None:
            monitor = Monitor(self._host.settings, self._vmid, connect_seconds=self._connect_timeout)
            self._monitor = monitor.__enter__()
        return self._monitor

    def execute(
        self,
        command: str,
        arguments: Mapping[str, object] | None = None,
        *,
        seconds: float | None = None,
        oob: bool = False,
    ) -> Any:
        """Return QEMU's response. Raises RefusedError if QEMU reports an error, else MonitorError.

        ``oob``: run the command out of band, which works even while QEMU's main loop is blocked.
        """
        return self.open().execute(command, arguments, seconds=seconds, oob=oob)

    def wait_for_event(self, seconds: float) -> None:
        """Return as soon as QEMU has sent an event, or after ``seconds``."""
        self.open().wait_for_event(seconds)

    def close(self) -> None:
        """Release the monitor. The next command opens a new connection."""
        if self._monitor is not None:
            self._monitor.__exit__(None, None, None)
            self._monitor = None
