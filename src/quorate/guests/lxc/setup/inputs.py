"""What the setup writes into a container, collected before it is confined. Pure."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from dataclasses import field
from typing import Final, Literal

from quorate.base.dataclass import dataclass

_LINK_LOCAL: Final = ipaddress.ip_network("fe80::/10")


@dataclass(frozen=True, slots=True)
class Addressing:
    """One IP family of a NIC. ``address`` is set if ``method`` is static."""

    version: Literal[4, 6]
    method: str
    """``static``, ``dhcp``, ``manual`` or ``auto``."""
    address: ipaddress.IPv4Interface | ipaddress.IPv6Interface | None = None
    gateway: str | None = None

    @classmethod
    def parse(cls, version: Literal[4, 6], ip: str | None, gateway: str | None) -> Addressing | None:
        """Raises ValueError."""
        if not ip:
            return None
        gateway = str(ipaddress.ip_address(gateway)) if gateway else None
        if ip in ("dhcp", "manual", "auto"):
            return cls(version, ip, gateway=gateway)
        return cls(version, "static", ipaddress.ip_interface(ip), gateway)

    @property
    def is_far(self) -> bool:
        """Whether the gateway is outside the subnet, and so needs a route of its own."""
        if self.address is None or self.gateway is None:
            return False
        gateway = ipaddress.ip_address(self.gateway)
        return gateway not in self.address.network and gateway not in _LINK_LOCAL


@dataclass(frozen=True, slots=True)
class Nic:
    name: str
    uuid: str
    """Of its connection profile; the same at every start."""
    ipv4: Addressing | None = None
    ipv6: Addressing | None = None

    @property
    def families(self) -> list[Addressing]:
        return [family for family in (self.ipv4, self.ipv6) if family is not None]


@dataclass(frozen=True, slots=True, kw_only=True)
class Inputs:
    """What is applied at every start."""

    hostname: str
    address: str = "127.0.1.1"
    """The address of the host name."""
    nics: tuple[Nic, ...] = ()
    """Those that the container configures itself."""
    nameservers: tuple[str, ...] = ()
    search: tuple[str, ...] = ()
    timezone: str | None = None
    ttys: int = 2
    privileged: bool = False

    @property
    def short_name(self) -> str:
        return self.hostname.partition(".")[0]


@dataclass(frozen=True, slots=True, kw_only=True)
class Identity:
    """What is applied once, to distinguish a new container from its template."""

    password_hash: str = field(default="*", repr=False)
    authorized_keys: tuple[str, ...] = ()
    host_keys: Mapping[str, str] = field(default_factory=dict, repr=False)
    """File contents by name in /etc/ssh."""
    day: int = 0
    """Since 1970."""
    seed: int = 0
