"""Tests UDP ports between two hosts: one sends probes, the other echoes them.

Only packets that start with the agreed marker are probes.
"""

from __future__ import annotations

import contextlib
import errno
import selectors
import socket
import threading
import time
from collections.abc import Iterable, Mapping
from dataclasses import field
from types import TracebackType
from typing import Final, Self

from quorate.base.dataclass import dataclass
from quorate.node.net.ping import Echoes
from quorate.schema.formats import is_ip

COUNT: Final = 5
INTERVAL_SECONDS: Final = 0.02
WAIT_SECONDS: Final = 0.5
MAX_PACKET: Final = 65_536
MAX_STRANGERS: Final = 16


@dataclass(frozen=True, slots=True)
class Place:
    """A UDP endpoint."""

    address: str
    port: int


@dataclass(slots=True)
class Echo:
    """A context manager that echoes packets starting with ``mark`` on local endpoints.

    ``taken``: endpoints that are already in use. ``strangers``: the last unmarked packet from each sender.
    """

    mark: bytes
    places: Iterable[Place]
    taken: list[Place] = field(default_factory=list)
    strangers: dict[str, bytes] = field(default_factory=dict)
    _sockets: list[socket.socket] = field(default_factory=list)
    _thread: threading.Thread | None = None
    _wake: tuple[socket.socket, socket.socket] | None = None

    def __enter__(self) -> Self:
        for place in self.places:
            try:
                self._sockets.append(_bound(place.address, place.port))
            except OSError as err:
                if err.errno == errno.EADDRINUSE:
                    self.taken.append(place)
        self._wake = socket.socketpair()
        self._thread = threading.Thread(target=self._answer, daemon=True)
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        assert self._wake is not None
        assert self._thread is not None
        self._wake[0].close()
        self._thread.join()
        for each in (*self._sockets, self._wake[1]):
            each.close()

    def _answer(self) -> None:
        assert self._wake is not None
        with selectors.DefaultSelector() as selector:
            for each in (*self._sockets, self._wake[1]):
                selector.register(each, selectors.EVENT_READ)
            while True:
                for key, _ in selector.select():
                    if key.fileobj is self._wake[1]:
                        return
                    self._take(key.fileobj)  # type: ignore[arg-type]

    def _take(self, listening: socket.socket) -> None:
        with contextlib.suppress(OSError):  # an earlier reply was refused
            packet, sender = listening.recvfrom(MAX_PACKET)
            if packet.startswith(self.mark):
                listening.sendto(packet, sender)
            elif sender[0] in self.strangers or len(self.strangers) < MAX_STRANGERS:
                self.strangers[str(sender[0])] = packet


def try_places(targets: Mapping[Place, str], mark: bytes) -> dict[Place, Echoes]:
    """Send `COUNT` probes to each endpoint. ``targets`` maps endpoints to local source addresses."""
    found = {place: Echoes() for place in targets}
    began: dict[bytes, tuple[Place, float]] = {}
    with selectors.DefaultSelector() as selector, contextlib.ExitStack() as stack:
        sockets = {}
        for place, source in targets.items():
            try:
                sockets[place] = stack.enter_context(_bound(source, 0))
                sockets[place].connect((place.address, place.port))
                selector.register(sockets[place], selectors.EVENT_READ, place)
            except OSError as err:
                found[place].error = err.strerror or str(err)
                sockets.pop(place, None)
        for number in range(COUNT):
            for place, each in sockets.items():
                packet = mark + f"{number} {place.port} {place.address}".encode()
                began[packet] = (place, time.monotonic())
                found[place].sent += 1
                try:
                    each.send(packet)
                except OSError as err:
                    found[place].error = err.strerror or str(err)
            _collect(selector, began, found, time.monotonic() + INTERVAL_SECONDS)
        _collect(selector, began, found, time.monotonic() + WAIT_SECONDS)
    return found


def _collect(
    selector: selectors.BaseSelector,
    began: dict[bytes, tuple[Place, float]],
    found: Mapping[Place, Echoes],
    until: float,
) -> None:
    while began and (left := until - time.monotonic()) > 0:
        for key, _ in selector.select(left):
            assert isinstance(key.fileobj, socket.socket)
            try:
                packet = key.fileobj.recv(MAX_PACKET)
            except OSError as err:  # the port is closed, or a firewall rejected the probe
                found[key.data].error = err.strerror or str(err)
                continue
            if packet in began:
                place, since = began.pop(packet)
                found[place].times.append(time.monotonic() - since)


def _bound(address: str, port: int) -> socket.socket:
    """Return a bound, non-blocking UDP socket. Raises OSError."""
    if not is_ip(address):
        raise OSError(f"'{address}' is not an IP address")
    each = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM)
    try:
        each.setblocking(False)
        each.bind((address, port))
    except OSError:
        each.close()
        raise
    return each
