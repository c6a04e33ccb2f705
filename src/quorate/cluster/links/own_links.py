"""Validate this node's link addresses, which must be local and distinct."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from typing import Final

from quorate.base import findings
from quorate.base.findings import Report
from quorate.corosync.conf_edit import NEW_CLUSTER_IP_VERSION, Link
from quorate.corosync.conf_verify import resolve
from quorate.node.host import Host
from quorate.schema.formats import is_ip

_TOTEM: Final = {"ip_version": NEW_CLUSTER_IP_VERSION}


def resolve_own_links(host: Host, links: Mapping[int, Link]) -> dict[int, Link]:
    """Host names among the links replaced by their address, so that the cluster gets addresses only.

    Names that do not resolve stay as they are: check_links() reports them.
    """
    return {
        number: Link(resolve(link.address, _TOTEM, host.lookup) or link.address, link.priority)
        for number, link in links.items()
    }


def check_links(host: Host, links: Mapping[int, Link]) -> list[Report]:
    """Validate resolved links; return at most one error per link."""
    found = []
    for number, link in sorted(links.items()):
        fault = address_fault(number, links) or (
            None
            if host.has_address(link.address)
            else f"cannot use IP '{link.address}', not found on local node!"
        )
        if fault is not None:
            found.append(findings.error("LINK_UNUSABLE", f"link{number}: {fault}"))
    return found


def address_fault(number: int, links: Mapping[int, Link]) -> str | None:
    """What makes the address of this link unusable on every host. Pure."""
    address = links[number].address
    if not is_ip(address):
        return f"cannot use '{address}': it does not resolve to an IP address"
    if ipaddress.ip_address(address).is_loopback:
        return (
            f"cannot use '{address}': other nodes do not reach a loopback address. If the host's name"
            " resolves to it, give the name this node's own address in /etc/hosts"
        )
    if ":" in address and ipaddress.ip_address(address).is_link_local:
        return f"cannot use '{address}': Corosync does not know on which interface a link-local address is"
    same = [other for other, link in sorted(links.items()) if other < number and _same(link.address, address)]
    return f"'{address}' is the address of link{same[0]} already: each link needs its own" if same else None


def _same(one: str, other: str) -> bool:
    return is_ip(one) and ipaddress.ip_address(one) == ipaddress.ip_address(other)
