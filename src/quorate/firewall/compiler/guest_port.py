"""What the firewall needs to know about a guest's NIC. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final, Self

from quorate.base.dataclass import dataclass
from quorate.schema.parameters import parse_boolean
from quorate.schema.properties import properties

PORT_NAME: Final = re.compile(r"(tap|veth)([1-9][0-9]{2,8})i([0-9]{1,2})")
ZONE_PATTERN: Final = r"host|outside|(vm|ct)([1-9][0-9]{2,8})(?:i([0-9]{1,2}))?|[\w.-]{1,15}/[\w.-]{1,15}"
"""One end of a simulated packet's way."""
_MAC: Final = re.compile(r"[0-9A-Fa-f]{2}(:[0-9A-Fa-f]{2}){5}")


@dataclass(frozen=True, slots=True)
class GuestPort:
    """The node's end of a NIC. ``addresses``: a container's ``ip`` and ``ip6``, without prefix lengths."""

    name: str
    firewall: bool = False
    mac: str | None = None
    bridge: str = ""
    addresses: tuple[str, ...] = ()

    @classmethod
    def of(cls, name: str, options: Mapping[str, str], mac: str | None) -> Self:
        """Build it from the sub-keys of ``netN``. An unreadable ``firewall`` counts as set."""
        assert PORT_NAME.fullmatch(name), name
        return cls(
            name,
            parse_boolean(options.get("firewall", "0")) is not False,
            mac.lower() if mac and _MAC.fullmatch(mac) else None,
            options.get("bridge", ""),
            tuple(options[key].partition("/")[0] for key in ("ip", "ip6") if "/" in options.get(key, "")),
        )

    @classmethod
    def parse(cls, name: str, value: str) -> Self:
        """Build it from the value of ``netN``, of a VM or a container."""
        options = properties(value, "model")
        return cls.of(name, options, next(filter(_MAC.fullmatch, options.values()), None))

    @property
    def kind(self) -> str:
        return "qemu" if self.name.startswith("tap") else "lxc"

    @property
    def vmid(self) -> int:
        return int(self.name.lstrip("tapveh").partition("i")[0])

    @property
    def nic(self) -> str:
        """The key in the guest's config."""
        return f"net{self.name.rpartition('i')[2]}"


def zone_vmid(zone: str) -> int | None:
    match = re.fullmatch(ZONE_PATTERN, zone)
    return int(match[2]) if match and match[2] else None
