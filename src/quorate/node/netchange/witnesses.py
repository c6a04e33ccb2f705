"""Finds the hosts whose ping replies show that this node is reachable: gateways, members and admins."""

from __future__ import annotations

import ipaddress
import socket
import sys
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.node.host import Host
from quorate.node.net.ping import Target, ping

ADMIN_PORTS: Final = (22, 8006)
MAX_WITNESSES: Final = 256
_ESTABLISHED: Final = "01"


@dataclass(frozen=True, slots=True)
class Evidence:
    """Reachability before a change. Each target is pinged from the address by which it knows this node.

    ``silent``: targets that ignore pings; for them only the source address is checked.
    """

    answering: frozenset[Target]
    silent: frozenset[Target]

    @property
    def needs_confirmation(self) -> bool:
        """Whether the node has peers, none of which could show that it is still reachable."""
        return bool(self.silent) and not self.answering


def gather(host: Host, members: Iterable[str]) -> Evidence:
    """Record which peers reply to pings. ``members``: the addresses of the cluster's nodes."""
    if not host.settings.at("/proc/net/route").exists():
        return Evidence(frozenset(), frozenset())
    routed = (_routed(address) for address in (*_gateways(host), *members))
    candidates = [target for target in (*routed, *_admins(host)) if target is not None]
    targets = [target for target in dict.fromkeys(candidates) if _is_remote(target)][:MAX_WITNESSES]
    answering = _answering(targets)
    return Evidence(answering, frozenset(targets) - answering)


def missing(evidence: Evidence) -> list[str]:
    """Describe lost local addresses or peers that stopped replying; empty if reachability is unchanged."""
    sources = {target.source for target in (*evidence.answering, *evidence.silent)}
    if lost := sorted(source for source in sources if not _is_local(source)):
        return [f"the node no longer has the address {source}" for source in lost]
    mute = evidence.answering - _answering(evidence.answering)
    return sorted(f"{target.address} does not answer {target.source}" for target in mute)


def default_interface(host: Host) -> str | None:
    """Return the interface of the default route."""
    return next((device for device, _ in _default_routes(host)), None)


def _answering(targets: Collection[Target]) -> frozenset[Target]:
    if not targets:
        return frozenset()
    return frozenset(
        target for target, echoes in ping(targets, count=3, interval=0.1).items() if echoes.times
    )


def _gateways(host: Host) -> Iterator[str]:
    """Yield the default gateways, except link-local IPv6 ones, whose interface may be replaced."""
    for _, gateway in _default_routes(host):
        if not gateway.is_unspecified and not (gateway.version == 6 and gateway.is_link_local):
            yield str(gateway)


def _default_routes(host: Host) -> Iterator[tuple[str, ipaddress.IPv4Address | ipaddress.IPv6Address]]:
    for row in _table(host, "route")[1:]:
        if int(row[1], 16) == int(row[7], 16) == 0:
            yield row[0], _kernel_address(row[2])
    for row in _table(host, "ipv6_route"):
        if int(row[0], 16) == int(row[1], 16) == 0 and row[9] != "lo":
            yield row[9], ipaddress.IPv6Address(int(row[4], 16))


def _admins(host: Host) -> Iterator[Target]:
    for row in (*_table(host, "tcp")[1:], *_table(host, "tcp6")[1:]):
        local, _, port = row[1].partition(":")
        if row[3] == _ESTABLISHED and int(port, 16) in ADMIN_PORTS:
            peer, own = _kernel_address(row[2].partition(":")[0]), _kernel_address(local)
            if not peer.is_link_local:
                yield Target(str(peer), str(own))


def _kernel_address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    """Parse an address from /proc/net, which prints 32-bit words in host byte order."""
    words = (int(text[start : start + 8], 16).to_bytes(4, sys.byteorder) for start in range(0, len(text), 8))
    address = ipaddress.ip_address(b"".join(words))
    return (address.ipv4_mapped or address) if isinstance(address, ipaddress.IPv6Address) else address


def _routed(address: str) -> Target | None:
    """Find the source address for a peer by connecting a UDP socket, which sends nothing."""
    with suppress(OSError):
        family, kind, _, _, peer = socket.getaddrinfo(address, 9, type=socket.SOCK_DGRAM)[0]
        with socket.socket(family, kind) as probe:
            probe.connect(peer)
            return Target(str(peer[0]), probe.getsockname()[0])
    return None


def _is_remote(target: Target) -> bool:
    return target.address != target.source and not ipaddress.ip_address(target.address).is_loopback


def _is_local(address: str) -> bool:
    with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((address, 0))
        except OSError:
            return False
        return True


def _table(host: Host, name: str) -> list[list[str]]:
    try:
        return [line.split() for line in host.settings.at(f"/proc/net/{name}").read_text().splitlines()]
    except FileNotFoundError:  # a kernel without IPv6
        return []
