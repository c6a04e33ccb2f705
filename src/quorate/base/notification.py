"""Sends service notifications to systemd (sd_notify(3)). Does nothing outside of systemd."""

from __future__ import annotations

import logging
import os
import socket

_log = logging.getLogger(__name__)


def tell_ready() -> None:
    """Report that the service is ready, so that dependent units can start."""
    notify("READY=1")


def notify(text: str, *fds: int) -> None:
    """Send a notification, with the file descriptors ``fds`` attached. Send errors are only logged."""
    address = os.environ.get("NOTIFY_SOCKET")
    if not address:
        return
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as telling:
        try:
            telling.connect(f"\0{address[1:]}" if address.startswith("@") else address)
            socket.send_fds(telling, [text.encode()], fds) if fds else telling.send(text.encode())
        except OSError as err:
            _log.warning("unable to tell systemd '%s': %s", text.partition("\n")[0], err.strerror)
