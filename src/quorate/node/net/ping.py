"""Measures latency, jitter and packet loss to several hosts concurrently by ICMP echo. Needs root."""

from __future__ import annotations

import ipaddress
import os
import selectors
import socket
import struct
import time
from collections.abc import Callable, Iterable
from dataclasses import field
from typing import Final

from quorate.base.dataclass import dataclass

COUNT: Final = 10
INTERVAL_SECONDS: Final = 0.02
WAIT_SECONDS: Final = 1.0
"""How long to wait for the last reply."""
PAYLOAD: Final = 56
_HEADER: Final = struct.Struct("!BBHHH")
_ECHO: Final = {4: (8, 0), 6: (128, 129)}
"""ICMP types of echo request and reply, by IP version."""
_IP_MTU_DISCOVER: Final = {4: 10, 6: 23}
_PROBE: Final = 3
"""IP_PMTUDISC_PROBE: never fragment, and ignore the known path MTU."""


@dataclass(frozen=True, slots=True)
class Target:
    """A host to ping. ``source`` is the local address to send from; if empty, routing selects it."""

    address: str
    source: str = ""


@dataclass(slots=True)
class Echoes:
    """Results for one target. ``times``: round-trip seconds, in order; ``error``: the last socket error."""

    sent: int = 0
    times: list[float] = field(default_factory=list)
    error: str = ""

    @property
    def lost(self) -> int:
        return self.sent - len(self.times)

    @property
    def average(self) -> float | None:
        return sum(self.times) / len(self.times) if self.times else None

    @property
    def jitter(self) -> float | None:
        """Mean difference of successive round trips."""
        if len(self.times) < 2:
            return None
        return sum(abs(b - a) for a, b in zip(self.times, self.times[1:], strict=False)) / (
            len(self.times) - 1
        )


class _Echoer:
    """The socket for one target."""

    def __init__(self, target: Target, size: int) -> None:
        self.version = ipaddress.ip_address(target.address).version
        family = socket.AF_INET if self.version == 4 else socket.AF_INET6
        protocol = socket.IPPROTO_ICMP if self.version == 4 else socket.IPPROTO_ICMPV6
        self.socket = socket.socket(family, socket.SOCK_RAW, protocol)
        try:
            self.socket.setblocking(False)
            level = socket.IPPROTO_IP if self.version == 4 else socket.IPPROTO_IPV6
            self.socket.setsockopt(level, _IP_MTU_DISCOVER[self.version], _PROBE)
            if target.source:
                self.socket.bind((target.source, 0))
            self.socket.connect((target.address, 0))
        except OSError:
            self.socket.close()
            raise
        self.identifier = int.from_bytes(os.urandom(2), "big")
        self.payload = os.urandom(size)
        self.began: dict[int, float] = {}

    def send(self, number: int) -> None:
        request = _ECHO[self.version][0]
        packet = _HEADER.pack(request, 0, 0, self.identifier, number) + self.payload
        if self.version == 4:  # the kernel computes the ICMPv6 checksum
            packet = _HEADER.pack(request, 0, _checksum(packet), self.identifier, number) + self.payload
        self.began[number] = time.monotonic()
        self.socket.send(packet)

    def receive(self) -> float | None:
        """Read one packet; return its round-trip time, or None if it is not a reply to our request."""
        packet = self.socket.recv(65536)
        if self.version == 4:
            packet = packet[(packet[0] & 15) * 4 :]
        if len(packet) < _HEADER.size:
            return None
        kind, _, _, identifier, number = _HEADER.unpack_from(packet)
        if (kind, identifier) != (_ECHO[self.version][1], self.identifier) or number not in self.began:
            return None
        return time.monotonic() - self.began.pop(number)


def ping(
    targets: Iterable[Target],
    *,
    count: int = COUNT,
    interval: float = INTERVAL_SECONDS,
    wait: float = WAIT_SECONDS,
    size: int = PAYLOAD,
) -> dict[Target, Echoes]:
    """Ping all targets ``count`` times with ``size`` bytes of payload. Packets are never fragmented."""
    found = {target: Echoes() for target in targets}
    with selectors.DefaultSelector() as selector:
        echoers = {}
        for target, echoes in found.items():
            try:
                echoers[target] = _Echoer(target, size)
            except (OSError, ValueError) as err:
                echoes.error = getattr(err, "strerror", None) or str(err)
        try:
            for target, echoer in echoers.items():
                selector.register(echoer.socket, selectors.EVENT_READ, (echoer, found[target]))
            for number in range(count):
                for target, echoer in echoers.items():
                    _send(echoer, found[target], number)
                _collect(selector, time.monotonic() + interval, lambda: True)
            _collect(selector, time.monotonic() + wait, lambda: any(each.lost for each in found.values()))
        finally:
            for echoer in echoers.values():
                echoer.socket.close()
    return found


def _send(echoer: _Echoer, echoes: Echoes, number: int) -> None:
    echoes.sent += 1
    try:
        echoer.send(number)
    except OSError as err:
        echoes.error = err.strerror or str(err)


def _collect(selector: selectors.BaseSelector, until: float, missing: Callable[[], bool]) -> None:
    while missing() and (left := until - time.monotonic()) > 0:
        for key, _ in selector.select(left):
            echoer, echoes = key.data
            try:
                took = echoer.receive()
            except OSError as err:  # an ICMP error, such as host unreachable
                echoes.error = err.strerror or str(err)
                continue
            if took is not None:
                echoes.times.append(took)


def _checksum(packet: bytes) -> int:
    padded = packet + b"\0" * (len(packet) % 2)
    total: int = sum(struct.unpack(f"!{len(padded) // 2}H", padded))
    total = (total >> 16) + (total & 0xFFFF)
    return ~(total + (total >> 16)) & 0xFFFF
