"""Carries QEMU's migration stream between the sites, in messages that the receiver acknowledges."""

from __future__ import annotations

import select
import socket
import threading
from collections import deque
from contextlib import suppress
from typing import Final, Self

from quorate.base.clock import Clock
from quorate.sites.connection import Connection
from quorate.sites.errors import FAILURES, SiteError

FD_NAME: Final = "site-memory"
"""QEMU's name for its end of the stream."""
PIECE: Final = 256 << 10
QUEUE_SECONDS: Final = 0.05
"""Data may wait this much longer than a round trip. What is queued at the switch-over prolongs the pause."""
SILENCE: Final = 20.0
"""Seconds after which a move is given up, so that a guest which is paused for it continues."""
POLL_SECONDS: Final = 0.5


class MemorySender:
    """Sends what QEMU writes to ``qemu_end``, from a thread, since the disks' runs block the caller."""

    def __init__(self, stream: socket.socket, connection: Connection, clock: Clock) -> None:
        self._stream, self._connection, self._clock = stream, connection, clock
        self._local, self.qemu_end = socket.socketpair()
        self._thread = threading.Thread(target=self._run, name="memory", daemon=True)
        self._sent: deque[float] = deque()
        """When each piece was sent that has not been acknowledged."""
        self._round_trip = POLL_SECONDS
        self._error: Exception | None = None
        self._is_complete = False

    def __enter__(self) -> Self:
        self._connection.channel.timeout = SILENCE
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        if self._thread.is_alive():
            with suppress(OSError):
                self._stream.shutdown(socket.SHUT_RDWR)
            self._thread.join(SILENCE)
        self._local.close()
        self.qemu_end.close()

    def check(self) -> None:
        """Raise SiteError if the transfer has failed."""
        if self._error is not None:
            raise SiteError(str(self._error)) from self._error

    def finish(self) -> None:
        """Return once the other site's QEMU has loaded the guest. Raises SiteError."""
        self._thread.join(2 * SILENCE)
        self.check()
        if not self._is_complete:
            raise SiteError("the other site has not confirmed the guest's memory in time")

    def _run(self) -> None:
        try:
            self._send_all()
            self._connection.send({"request": "end"})
            while "loaded" not in (response := self._connection.receive()[0]):
                self._acknowledged()
            self._is_complete = response["loaded"] is True
        except FAILURES as err:
            self._error = err
            with suppress(OSError):
                self._local.shutdown(socket.SHUT_RDWR)  # or QEMU would wait for room

    def _send_all(self) -> None:
        while True:
            waited = self._clock.monotonic() - self._sent[0] if self._sent else 0.0
            if waited > SILENCE:
                raise SiteError(f"the other site has taken no memory for {SILENCE:g} s")
            sources = [self._stream, *([self._local] if waited < self._round_trip + QUEUE_SECONDS else [])]
            ready = select.select(sources, [], [], POLL_SECONDS)[0]
            if self._stream in ready:
                self._connection.receive()
                self._acknowledged()
            elif ready:
                if not (data := self._local.recv(PIECE)):
                    return
                self._sent.append(self._clock.monotonic())
                self._connection.send({"request": "memory"}, data)

    def _acknowledged(self) -> None:
        if not self._sent:
            raise SiteError("the other site has acknowledged memory that was not sent")
        self._round_trip = min(self._round_trip, self._clock.monotonic() - self._sent.popleft())


def receive_memory(connection: Connection, qemu: socket.socket) -> None:
    """Pass the stream to QEMU until its end. Raises SiteError."""
    qemu.settimeout(SILENCE)
    while (message := connection.receive())[0].get("request") == "memory":
        try:
            qemu.sendall(message[1])
        except OSError as err:
            raise rejected() from err
        connection.send({})
    if message[0].get("request") != "end":
        raise SiteError("the guest's memory has not arrived whole")


def rejected() -> SiteError:
    return SiteError(
        "its QEMU has rejected the guest's state: the standby's config differs from the running guest's"
        " hardware, or QEMU is older there. Move the guest without '--online'"
    )
