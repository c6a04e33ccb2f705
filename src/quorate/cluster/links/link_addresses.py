"""Which of this node's addresses belongs to which link of a cluster, by their networks. Pure."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping, Sequence
from typing import TypeAlias

Interface: TypeAlias = ipaddress.IPv4Interface | ipaddress.IPv6Interface


def options(members: Mapping[int, str], own: Mapping[int, str], here: Sequence[Interface]) -> str:
    """Return `pvecm add` options with a local address for each link. ``own``: the current choice."""
    found = _fitting(members, own, here)
    return " ".join(f"--link{number} {found.get(number, 'ADDRESS')}" for number in sorted(members))


def are_mixed_up(members: Mapping[int, str], own: Mapping[int, str], here: Sequence[Interface]) -> bool:
    """Whether the same addresses fit the links in another order."""
    found = _fitting(members, own, here)
    return found != dict(own) and len(found) == len(own) and set(found.values()) == set(own.values())


def _fitting(members: Mapping[int, str], own: Mapping[int, str], here: Sequence[Interface]) -> dict[int, str]:
    """Return, per link, a local address in the same network as the member's."""
    found = {}
    for number, member in members.items():
        near = [str(each.ip) for each in here if ipaddress.ip_address(member) in each.network]
        if near:
            found[number] = own[number] if own.get(number) in near else near[0]
    return found
