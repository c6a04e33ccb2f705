"""Gather facts for `preflight`: probe local ports and the links to a member in both directions."""

from __future__ import annotations

import ipaddress
import secrets
import socket
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, Final

from quorate.base import findings
from quorate.base.errors import ClusterError
from quorate.base.findings import Report
from quorate.base.settings import API_VERSION
from quorate.cluster import conffile
from quorate.cluster.joining.peer import Peer, PeerError
from quorate.cluster.joining.preflight import Facts, Link as TriedLink, judge
from quorate.cluster.links.link_addresses import Interface, are_mixed_up, options
from quorate.corosync.conf import Section, node_links, text_of
from quorate.corosync.conf_edit import Link
from quorate.corosync.signature import is_signed_with
from quorate.node.host import Host
from quorate.node.net.addresses import parse_links
from quorate.node.net.ping import Echoes, Target, ping
from quorate.node.net.udp_echo import Echo, Place, try_places
from quorate.schema.formats import is_ip

PORT: Final = 5405
"""UDP port of link 0; link N uses this plus N."""
TCP_PORTS: Final = (22,)
"""Ports to check besides the API port, which is already known to work."""
CONNECT_SECONDS: Final = 3.0
LISTEN_SECONDS: Final = 1.5
"""A Corosync that lists this node sends to it every second."""
MARK: Final = b"quorate-probe "
_IP_HEADERS: Final = {4: 28, 6: 48}
"""Combined IP and ICMP header size in bytes, by IP version."""


def look_at_member(host: Host, peer: Peer, links: Mapping[int, Link]) -> Facts:
    """Probe connectivity to ``peer``, which must be logged in. ``links``: this node's addresses."""
    own = {number: link.address for number, link in links.items()} or {0: host.local_ip()}
    info = _asked(peer, "GET", "/cluster/config/join") or {}
    member = info.get("preferred_node") or peer.host
    nodes: dict[str, Section] = {str(node.get("name")): node for node in info.get("nodelist", ())}
    theirs = {n: address for n, address in node_links(nodes.get(str(member), {})).items() if is_ip(address)}
    # Members send to this node if the cluster lists it already, as after a join that was cut off
    members = {address for node in nodes.values() for address in node_links(node).values()}
    ports = {number: port_of(info.get("totem", {}), number) for number in own}
    mark = secrets.token_hex(8)
    with Echo(MARK + mark.encode(), [Place(address, ports[n]) for n, address in own.items()]) as echo:
        form = {"mark": mark, **{f"link{number}": address for number, address in own.items()}}
        tried = _asked(peer, "POST", "/cluster/config/probe", form)
        pings = _ping(host, own, theirs)
    arrived = {entry["link"]: entry["received"] > 0 for entry in tried or ()}
    taken = _taken(host, echo)
    here, incomplete = _own_interfaces(host), bool(theirs.keys() - own.keys())
    versions = {
        host.node: API_VERSION,
        member: str((_asked(peer, "GET", "/version") or {}).get("version", "")),
    }
    return Facts(
        member=str(member),
        closed=[port for port in TCP_PORTS if not _answers(peer.host, port)],
        links=[
            _link(number, address, theirs[number], ports[number], pings[number], arrived=arrived.get(number))
            for number, address in own.items()
            if number in theirs and ports[number] not in taken
        ],
        clock_offset=peer.clock_offset,
        versions=versions,
        strangers=sorted(echo.strangers.keys() - members),
        taken=sorted(taken),
        used=_used(host.node, nodes, own),
        options=options(theirs, own, here) if incomplete or are_mixed_up(theirs, own, here) else "",
        incomplete=incomplete,
    )


def look_without_login(
    host: Host, peer: Peer, links: Mapping[int, Link], member_links: Mapping[int, str]
) -> Facts:
    """Check what needs no login: the SSH port, and pings to a member's address on each link."""
    own = {number: link.address for number, link in links.items()} or {0: host.local_ip()}
    theirs = {number: address for number, address in member_links.items() if is_ip(address)}
    pings = _ping(host, own, theirs)
    return Facts(
        member=peer.host,
        closed=[port for port in TCP_PORTS if not _answers(peer.host, port)],
        links=[
            _link(number, address, theirs[number], PORT + number, pings[number], arrived=None)
            for number, address in own.items()
            if number in theirs
        ],
    )


def _used(us: str, nodes: Mapping[str, Section], own: Mapping[int, str]) -> list[str]:
    """Report conflicts of this node's name and addresses with existing members."""
    found = [
        f"address {address} is already that of '{name}' in the cluster"
        for name, node in nodes.items()
        for address in sorted(set(own.values()) & set(node_links(node).values()))
        if name != us
    ]
    if us in nodes:
        found.append(
            f"the cluster already has a node '{us}'. If it is this one add '--force' to 'pvecm add'. If not,"
            f" give this node another name, or run 'pvecm delnode {us}' on a member if the other one is gone"
        )
    return found


def refuse_if_unreachable(host: Host, peer: Peer, links: Mapping[int, Link], *, force: bool) -> None:
    """Report all preflight findings; raise ClusterError if the join would fail, unless ``force``."""
    # The member itself rejects conflicts and missing links, even with '--force'
    facts = look_at_member(host, peer, links)
    reports = judge(replace(facts, used=(), options="" if facts.incomplete else facts.options))
    if facts.incomplete:
        host.out.warning(f"the cluster has more links than were given: use '{facts.options}'")
    for text in findings.warnings(reports):
        host.out.warning(text)
    if errors := findings.errors(reports):
        text = "\n".join(errors)
        if not force:
            raise ClusterError(f"{text}\nNothing was changed. To join all the same add '--force'")
        host.out.warning(text)


def look_at_own_ports(host: Host, links: Mapping[int, Link]) -> list[Report]:
    """Check, without a member, whether the Corosync ports are free and which hosts already send to them."""
    with watching_own_ports(host, links) as reports:
        host.clock.sleep(LISTEN_SECONDS)
    return reports


@contextmanager
def watching_own_ports(host: Host, links: Mapping[int, Link]) -> Iterator[list[Report]]:
    """Monitor the Corosync ports during the block; the yielded list is filled on exit."""
    own = {number: link.address for number, link in links.items()} or {0: host.local_ip()}
    reports: list[Report] = []
    with Echo(MARK, [Place(address, PORT + number) for number, address in own.items()]) as echo:
        yield reports
    same_key = _with_our_key(host, echo.strangers)
    reports += judge(
        Facts(
            member="",
            taken=sorted(_taken(host, echo)),
            strangers=sorted(echo.strangers.keys() - set(same_key)),
            same_key=same_key,
        )
    )


def _with_our_key(host: Host, strangers: Mapping[str, bytes]) -> list[str]:
    """Return the senders whose packets are signed with the local key, which a new cluster would reuse."""
    try:
        key = host.settings.corosync_authkey.read_bytes()
    except FileNotFoundError:
        return []
    return sorted(address for address, packet in strangers.items() if is_signed_with(key, packet))


def _taken(host: Host, echo: Echo) -> set[int]:
    """Return the ports in use; none if Corosync is running, since it will be restarted."""
    if echo.taken and host.run(["systemctl", "is-active", "--quiet", "corosync"], check=False).status == 0:
        return set()
    return {place.port for place in echo.taken}


def probe(host: Host, mark: str, theirs: Mapping[int, str]) -> list[dict[str, object]]:
    """Probe a joining node's Corosync ports from this member."""
    conf = conffile.read(host)
    own = node_links(conf.nodes.get(host.node, {}))
    places = {
        number: Place(address, port_of(conf.totem, number))
        for number, address in theirs.items()
        if number in own
    }
    found = try_places({place: own[number] for number, place in places.items()}, MARK + mark.encode())
    return [
        {"link": number, "port": place.port, "sent": found[place].sent, "received": len(found[place].times)}
        for number, place in places.items()
    ]


def port_of(totem: Mapping[str, Any], link: int) -> int:
    """Return Corosync's UDP port for the link."""
    interfaces = totem.get("interface")
    interface: Section = interfaces.get(str(link), {}) if isinstance(interfaces, dict) else {}
    text = text_of(interface, "mcastport") or ""
    return int(text) if text.isdecimal() else PORT + link


def _ping(
    host: Host, own: Mapping[int, str], theirs: Mapping[int, str]
) -> dict[int, tuple[Echoes, bool | None]]:
    """Return, per link, the round-trip times and whether MTU-sized packets get through."""
    ways = {number: Target(theirs[number], address) for number, address in own.items() if number in theirs}
    small = ping(ways.values())
    found: dict[int, tuple[Echoes, bool | None]] = {}
    for number, way in ways.items():
        size = _mtu(host, way.source) - _IP_HEADERS[6 if ":" in way.address else 4]
        large = ping([way], count=3, size=size, wait=0.3)[way] if size > 0 and small[way].times else None
        found[number] = small[way], None if large is None else bool(large.times)
    return found


def _link(
    number: int, own: str, member: str, port: int, found: tuple[Echoes, bool | None], *, arrived: bool | None
) -> TriedLink:
    echoes, large = found
    return TriedLink(
        number=number,
        own=own,
        member=member,
        port=port,
        latency=echoes.average,
        jitter=echoes.jitter,
        lost=100 * echoes.lost // echoes.sent if echoes.sent else 0,
        large=large,
        arrives=arrived,
    )


def _mtu(host: Host, address: str) -> int:
    """Return the MTU of the interface with this address; 0 if unknown."""
    shown = host.run(["ip", "-json", "address", "show", "to", address], check=False).stdout
    try:
        return next((int(interface["mtu"]) for interface in parse_links(shown)), 0)
    except (ValueError, KeyError):
        return 0


def _own_interfaces(host: Host) -> list[Interface]:
    """This node's addresses with their networks; none if they are not known."""
    shown = host.run(["ip", "-json", "address", "show", "scope", "global", "up"], check=False).stdout
    try:
        return [
            ipaddress.ip_interface(f"{info['local']}/{info['prefixlen']}")
            for interface in parse_links(shown)
            for info in interface["addr_info"]
        ]
    except (ValueError, KeyError):
        return []


def _asked(peer: Peer, method: str, path: str, form: Mapping[str, object] | None = None) -> Any:
    """Call the peer; return None on failure, as when the original or an older version lacks the call."""
    try:
        return peer.call(method, path, form)
    except PeerError:
        return None


def _answers(address: str, port: int) -> bool:
    try:
        with socket.create_connection((address, port), timeout=CONNECT_SECONDS):
            return True
    except OSError:
        return False
