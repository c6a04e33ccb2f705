"""Reads and writes the pipes of a replication connection, with a limit on silence."""

from __future__ import annotations

import fcntl
import os
import select
import termios
from contextlib import suppress
from typing import Final

from quorate.base.clock import Clock
from quorate.storage.transfer.streams import enlarge_pipe

POLL_MILLISECONDS: Final = 500
"""A request to stop is noticed after this at the latest."""


class Channel:
    """Methods raise EOFError or TimeoutError when the other side is gone or silent, else OSError."""

    def __init__(self, source: int, sink: int, clock: Clock, timeout: float) -> None:
        self._source, self._sink, self.clock, self.timeout = source, sink, clock, timeout
        for fd in (source, sink):
            os.set_blocking(fd, False)
            enlarge_pipe(fd)

    def read(self, length: int) -> bytes:
        parts = []
        while length:
            try:
                part = os.read(self._source, min(length, 1 << 20))
            except BlockingIOError:
                self._wait(self._source, select.POLLIN)
                continue
            if not part:
                raise EOFError("the connection was closed")
            parts.append(part)
            length -= len(part)
        return b"".join(parts)

    def write(self, data: bytes) -> None:
        rest = memoryview(data)
        while rest:
            with suppress(BlockingIOError):
                rest = rest[os.write(self._sink, rest) :]
            if rest:
                self._wait(self._sink, select.POLLOUT)

    def _unread(self) -> bytes:
        """Return a value that changes when input arrives."""
        return fcntl.ioctl(self._source, termios.FIONREAD, bytes(4))

    def _wait(self, fd: int, event: int) -> None:
        poll = select.poll()
        poll.register(fd, event)
        deadline, unread = self.clock.monotonic() + self.timeout, self._unread()
        while not poll.poll(POLL_MILLISECONDS):
            if (now_unread := self._unread()) != unread:  # the other side is too busy to read, but alive
                deadline, unread = self.clock.monotonic() + self.timeout, now_unread
            if self.clock.monotonic() >= deadline:
                raise TimeoutError(f"no response for {self.timeout:g} s")
            self.clock.sleep(0)  # where a migration notices a request to stop
