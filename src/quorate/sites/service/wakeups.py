"""Lets a process sleep until a record of the sites changes, so that it need not poll."""

from __future__ import annotations

import select
import socket
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from quorate.cfs.client import Cfs
from quorate.cfs.sites.store import SERIAL
from quorate.cluster.inputs import Inputs

RENEW_SECONDS: Final = 5.0
"""A restart of pmxcfs loses the request for a notice."""


class Wakeups:
    """Call `request` before reading the records, and `sleep` afterwards."""

    def __init__(self, cfs: Cfs, inputs: Inputs) -> None:
        self._clock, self._inputs, self._renewal = cfs.clock, inputs, 0.0

    def request(self) -> None:
        if (now := self._clock.monotonic()) >= self._renewal:
            self._renewal = now + RENEW_SECONDS
            self._inputs.versions([SERIAL])

    def sleep(self, seconds: float, others: Sequence[socket.socket] = ()) -> list[socket.socket]:
        """Return the readable sockets. It may end early, and does if pmxcfs cannot send a notice."""
        timeout = max(0.0, min(seconds, self._inputs.pause, RENEW_SECONDS))
        ready = select.select([*self._inputs.sockets, *others], [], [], timeout)[0]
        if {*ready} - {*others}:
            self._renewal = 0.0
        return ready


@contextmanager
def listening(cfs: Cfs) -> Iterator[Wakeups]:
    with (inputs := Inputs(cfs)).listening():
        yield Wakeups(cfs, inputs)
