"""Wakes another host by Wake-on-LAN."""

from __future__ import annotations

import socket
from typing import Final

PORT: Final = 9
BROADCAST: Final = "255.255.255.255"


def magic_packet(mac: str) -> bytes:
    """Return the Wake-on-LAN magic packet for a MAC address."""
    return b"\xff" * 6 + bytes.fromhex(mac.replace(":", "")) * 16


def wake(mac: str, *, interface: str = "", address: str = BROADCAST, port: int = PORT) -> None:
    """Send the magic packet, through ``interface`` if given. Raises OSError."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM) as sending:
        sending.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        if interface:
            sending.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, interface.encode())
        sending.sendto(magic_packet(mac), (address, port))
