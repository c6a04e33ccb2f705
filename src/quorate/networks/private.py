"""Private networks: what ``pvecm network`` adds to a VXLAN VNet, and the resulting addresses. Pure."""

from __future__ import annotations

import hashlib
import ipaddress
import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import field
from ipaddress import IPv4Address, IPv4Network
from typing import Any, Final, NamedTuple, Self

from quorate.base.dataclass import dataclass
from quorate.config.sdn.ipam import Reservation
from quorate.config.sdn.model import Address, Network, SdnConfig, SdnError

GATEWAY_MAC: Final = "02:71:72:00:00:01"
"""The same on all nodes, so that a guest's ARP cache stays valid when it moves."""
DOMAIN: Final = "internal"
MAX_NODE_ADDRESSES: Final = 256
MAX_ENTRIES: Final = 256
"""Port forwards or allowed destinations of one network."""

_FORWARD: Final = re.compile(r"(tcp|udp):([0-9]{1,5}):([0-9.]{1,15}):([0-9]{1,5})")


class Forward(NamedTuple):
    """A port of every node that leads to a guest. ``target``: a VMID or an address."""

    protocol: str
    port: int
    target: int | IPv4Address
    target_port: int

    @classmethod
    def parse(cls, text: str) -> Self:
        """Raises ValueError."""
        match = _FORWARD.fullmatch(text)
        if match is None or not all(0 < int(match[group]) < 1 << 16 for group in (2, 4)):
            raise ValueError(
                f"'{text}' is not a port forward such as tcp:8080:100:80 (tcp|udp:PORT:GUEST:PORT)"
            )
        target = int(match[3]) if match[3].isdecimal() else IPv4Address(match[3])
        return cls(match[1], int(match[2]), target, int(match[4]))

    def candidates(self, reservations: Iterable[Reservation]) -> list[Reservation]:
        """Select the NICs that have the target's VMID or address."""
        return [each for each in reservations if each.mac and self.target in (each.vmid, each.ip)]

    def __str__(self) -> str:
        return ":".join(map(str, self))


@dataclass(frozen=True, slots=True, kw_only=True)
class PrivateNetwork:
    """``via``: the network that carries its tunnels; without one, Corosync's first link does."""

    name: str
    subnet: IPv4Network
    gateway: IPv4Address
    via: Network | None = None
    nat: bool = True
    unencrypted: bool = False
    allow: tuple[IPv4Network, ...] = ()
    forwards: tuple[Forward, ...] = ()
    nics: Mapping[str, str] = field(default_factory=dict)
    """By forward: the MAC address of its target when it was added. VMIDs and addresses are used again."""

    @classmethod
    def of(cls, config: SdnConfig, name: str) -> Self:
        """Read a VNet for which `SdnConfig.is_managed` holds. Raises SdnError."""
        zone, subnets = config.zone_of(name), config.subnets_of(name)
        network, gateway = (subnets[0].network, subnets[0].gateway) if len(subnets) == 1 else (None, None)
        if zone is None or zone.type != "vxlan" or not isinstance(network, IPv4Network):
            raise SdnError(f"network '{name}' needs a VXLAN zone and exactly one IPv4 subnet")
        if not isinstance(gateway, IPv4Address) or gateway not in network:
            raise SdnError(f"network '{name}' needs a gateway in its subnet")
        try:
            keys = config.additions["networks"][name]
            return cls(
                name=name,
                subnet=network,
                gateway=gateway,
                via=ipaddress.ip_network(keys["via"]) if keys.get("via") else None,
                nat=bool(keys.get("nat", True)),
                unencrypted=bool(keys.get("unencrypted")),
                allow=tuple(IPv4Network(text) for text in keys.get("allow", ())),
                forwards=tuple(Forward.parse(text) for text in keys.get("forwards", ())),
                nics=dict(keys.get("nics", {})),
            )
        except (ValueError, TypeError, AttributeError) as err:
            raise SdnError(f"the entry of network '{name}' in sdn/quorate.json is invalid: {err}") from err

    def to_json(self) -> dict[str, Any]:
        return {
            **({"via": str(self.via)} if self.via else {}),
            "nat": self.nat,
            "unencrypted": self.unencrypted,
            "allow": list(map(str, self.allow)),
            "forwards": list(map(str, self.forwards)),
            "nics": dict(self.nics),
        }

    @property
    def digest(self) -> str:
        """Changes with the subnet and each setting, and not with other networks."""
        content = json.dumps([str(self.subnet), self.to_json()], sort_keys=True)
        return hashlib.sha1(content.encode(), usedforsecurity=False).hexdigest()

    def destination(self, forward: Forward, reservations: Iterable[Reservation]) -> Address | None:
        """Return where a forward leads, given the network's addresses. None: its NIC is no longer there."""
        mac, candidates = self.nics.get(str(forward)), forward.candidates(reservations)
        if mac is None and not candidates and isinstance(forward.target, IPv4Address):
            return forward.target  # a machine that is configured by hand
        return next((each.ip for each in candidates if each.mac == mac), None)

    @property
    def capacity(self) -> int:
        """The number of nodes that it has addresses for."""
        return min(self.subnet.num_addresses // 8, MAX_NODE_ADDRESSES)

    @property
    def guest_range(self) -> tuple[IPv4Address, IPv4Address]:
        return self.gateway + 1, self.subnet.broadcast_address - self.capacity - 1

    def node_addresses(self, node_ids: Mapping[str, int]) -> dict[str, IPv4Address]:
        """Count down from the subnet's end by node ID. Larger IDs fill the gaps, while there are any."""
        slots = {node: number for node, number in node_ids.items() if 0 < number <= self.capacity}
        if others := sorted(node_ids.keys() - slots.keys(), key=node_ids.__getitem__):
            free = sorted(set(range(1, self.capacity + 1)) - set(slots.values()), reverse=True)
            slots |= zip(others, free, strict=False)
        return {node: self.subnet.broadcast_address - slot for node, slot in slots.items()}

    def endpoint(self, addresses: Iterable[Address]) -> Address | None:
        """Choose a node's end of the tunnels among its addresses, which begin with Corosync's links."""
        return next((address for address in addresses if self.via is None or address in self.via), None)

    def may_use(self, endpoint: Address) -> bool:
        return self.unencrypted or not endpoint.is_global


def node_mac(node_id: int) -> str:
    """Return the MAC address that a node has in all private networks."""
    return "06:71:" + node_id.to_bytes(4).hex(":")


def private_names(config: SdnConfig) -> list[str]:
    return sorted(name for name in config.vnets if config.is_managed(name))
