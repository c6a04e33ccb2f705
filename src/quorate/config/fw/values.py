"""Parses the values in firewall files: addresses, ports, protocols and ICMP types. All raise ValueError.

Names of services and protocols come from ``/etc/services`` and ``/etc/protocols``.
"""

from __future__ import annotations

import re
import socket
from collections.abc import Iterable
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Final

from quorate.config.fw.model import ICMP, ICMPV6, TCP, UDP, Addresses, Network, Ranges, merge

MAX_PORTS: Final = 15
"""Numbers in a port list, as in Proxmox VE; a range counts twice."""
CACHED: Final = 4096
"""Guests' files repeat the same few values."""
PORT_PROTOCOLS: Final = frozenset({TCP, UDP, 33, 132, 136})
"""TCP, UDP, DCCP, SCTP and UDP-Lite."""
NOT_AN_ADDRESS: Final = "value does not look like a valid IP address or CIDR network"

_PROTOCOLS: Final = {
    "icmp": ICMP,
    "tcp": TCP,
    "udp": UDP,
    "icmpv6": ICMPV6,
    "ipv6-icmp": ICMPV6,
    "igmp": 2,
    "dccp": 33,
    "gre": 47,
    "esp": 50,
    "ah": 51,
    "ospf": 89,
    "vrrp": 112,
    "sctp": 132,
}
_ETHERTYPES: Final = {
    "ipv4": 0x0800,
    "x25": 0x0805,
    "arp": 0x0806,
    "fr_arp": 0x0808,
    "bpq": 0x08FF,
    "trill": 0x22F3,
    "l2-is-is": 0x22F4,
    "teb": 0x6558,
    "rarp": 0x8035,
    "atalk": 0x809B,
    "aarp": 0x80F3,
    "802_1q": 0x8100,
    "ipx": 0x8137,
    "netbeui": 0x8191,
    "ipv6": 0x86DD,
    "ppp": 0x880B,
    "mpls": 0x8847,
    "atmmpoa": 0x884C,
    "ppp_disc": 0x8863,
    "ppp_ses": 0x8864,
    "eapol": 0x888E,
    "s-tag": 0x88A8,
    "lldp": 0x88CC,
    "macsec": 0x88E5,
    "ptp": 0x88F7,
    "fcoe": 0x8906,
    "loop": 0x9000,
}
_ICMP_TYPES: Final = {
    ICMP: """
        echo-reply=0 pong=0 destination-unreachable=3 network-unreachable=3/0 host-unreachable=3/1
        protocol-unreachable=3/2 port-unreachable=3/3 fragmentation-needed=3/4 source-route-failed=3/5
        network-unknown=3/6 host-unknown=3/7 network-prohibited=3/9 host-prohibited=3/10
        tos-network-unreachable=3/11 tos-host-unreachable=3/12 communication-prohibited=3/13
        host-precedence-violation=3/14 precedence-cutoff=3/15 source-quench=4 redirect=5 network-redirect=5/0
        host-redirect=5/1 tos-network-redirect=5/2 tos-host-redirect=5/3 echo-request=8 ping=8
        router-advertisement=9 router-solicitation=10 time-exceeded=11 ttl-exceeded=11
        ttl-zero-during-transit=11/0 ttl-zero-during-reassembly=11/1 parameter-problem=12 ip-header-bad=12/0
        required-option-missing=12/1 timestamp-request=13 timestamp-reply=14 address-mask-request=17
        address-mask-reply=18
    """,
    ICMPV6: """
        destination-unreachable=1 no-route=1/0 communication-prohibited=1/1 beyond-scope=1/2
        address-unreachable=1/3 port-unreachable=1/4 failed-policy=1/5 reject-route=1/6 packet-too-big=2
        time-exceeded=3 ttl-exceeded=3 ttl-zero-during-transit=3/0 ttl-zero-during-reassembly=3/1
        parameter-problem=4 bad-header=4/0 unknown-header-type=4/1 unknown-option=4/2 echo-request=128
        ping=128 echo-reply=129 pong=129 router-solicitation=133 router-advertisement=134
        neighbor-solicitation=135 neighbour-solicitation=135 neighbor-advertisement=136
        neighbour-advertisement=136 redirect=137
    """,
}
_NUMBER: Final = re.compile(r"[0-9]{1,9}")
_WORD: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.+-]*")


def parse_network(text: str, *, strict: bool = False) -> Network:
    """Parse an address or a CIDR network. ``strict``: refuse host bits instead of clearing them."""
    address, slash, length = text.partition("/")
    version, family, bits = (6, socket.AF_INET6, 128) if ":" in address else (4, socket.AF_INET, 32)
    try:
        number = int.from_bytes(socket.inet_pton(family, address))
    except (OSError, ValueError):
        raise ValueError(NOT_AN_ADDRESS) from None
    if not slash:
        return Network(version, number, number)
    if not _NUMBER.fullmatch(length) or int(length) > bits:
        raise ValueError(NOT_AN_ADDRESS)
    host_bits = (1 << bits - int(length)) - 1
    if strict and number & host_bits:
        raise ValueError(f"Invalid prefix {number:0{bits}b}/{length}")
    return Network(version, number & ~host_bits, number | host_bits)


def parse_plain_addresses(texts: Iterable[str]) -> list[int]:
    """Quickly parse a block list into sorted, distinct numbers; empty unless all are IPv4 addresses."""
    try:
        return sorted({int.from_bytes(socket.inet_pton(socket.AF_INET, text)) for text in texts})
    except (OSError, ValueError):
        return []


def short_cidr(text: str) -> str:
    """Remove the prefix length from a single address."""
    return text.removesuffix("/128" if ":" in text else "/32")


@lru_cache(CACHED)
def parse_addresses(text: str) -> Addresses:
    """Parse a rule's list of addresses and networks, or one range."""
    if "," not in text and "-" not in text:  # the usual case
        with suppress(ValueError):
            version, *span = parse_network(text, strict=True)
            ranges = ((span[0], span[1]),)
            return Addresses(v4=ranges) if version == 4 else Addresses(v6=ranges)
    parts = text.split(",")
    if len(parts) > 1 and "-" in text:
        raise ValueError("you can't use a range in a list")
    try:
        networks = [parse_network(end, strict=True) for part in parts for end in part.split("-", 1)]
    except ValueError as err:
        raise ValueError(f"invalid IP address: {text if str(err) == NOT_AN_ADDRESS else err}") from None
    if len({network.version for network in networks}) > 1:
        raise ValueError(f"detected mixed ipv4/ipv6 addresses in address list '{text}'")
    if "-" in text:
        if "/" in text or networks[0] > networks[1]:
            raise ValueError(f"invalid IP address range '{text}'")
        networks = [networks[0]._replace(last=networks[1].last)]
    return Addresses.of(networks)


@lru_cache(CACHED)
def parse_ports(text: str) -> Ranges:
    """Parse a list of ports, service names and ranges ``FIRST:LAST``."""
    ranges = []
    for part in text.split(","):
        first, colon, last = part.partition(":")
        span = _port(first), _port(last if colon else first)
        if span[0] > span[1]:
            raise ValueError(f"backwards range '{part}' not allowed, did you mean '{last}:{first}'?")
        ranges.append(span)
    if len(ranges) + text.count(":") > MAX_PORTS:
        raise ValueError(f"too many entries in port list (> {MAX_PORTS} numbers)")
    return merge(ranges)


@lru_cache(CACHED)
def parse_protocol(text: str) -> int:
    if text.lower() in _PROTOCOLS:
        return _PROTOCOLS[text.lower()]
    try:
        if _WORD.fullmatch(text):
            number = int(text) if _NUMBER.fullmatch(text) else socket.getprotobyname(text.lower())
            if number <= 255:
                return number
    except OSError:
        pass
    raise ValueError(f"unknown protocol '{text}'{_missing_database(text)}")


@lru_cache(CACHED)
def parse_icmp_type(text: str, protocol: int) -> tuple[int | None, int | None]:
    """Return the type and code of a name or of ``TYPE[/CODE]``; None matches all."""
    if text == "any":
        return None, None
    names = dict(pair.split("=") for pair in _ICMP_TYPES[protocol].split())
    match = re.fullmatch(r"([0-9]{1,3})(?:/([0-9]{1,3}))?", names.get(text.lower(), text))
    if match is None or max(int(match[1]), int(match[2] or 0)) > 255:
        raise ValueError(f"invalid {'icmp' if protocol == ICMP else 'icmpv6'}-type '{text}'")
    return int(match[1]), int(match[2]) if match[2] else None


def parse_ethertypes(text: str) -> Ranges:
    """Parse ``layer2_protocols``: names, or hexadecimal numbers as in ``/etc/ethertypes``."""
    numbers = []
    for name in text.split(","):
        if name.lower() in _ETHERTYPES:
            numbers.append(_ETHERTYPES[name.lower()])
        elif re.fullmatch(r"(0x)?[0-9A-Fa-f]{3,4}", name):
            numbers.append(int(name, 16))
        else:
            raise ValueError(f"unknown ethernet protocol '{name}'")
    return merge((number, number) for number in numbers)


def _port(text: str) -> int:
    try:
        if _WORD.fullmatch(text):
            number = int(text) if _NUMBER.fullmatch(text) else socket.getservbyname(text)
            if number <= 65535:
                return number
    except OSError:
        pass
    raise ValueError(f"invalid port '{text}'{_missing_database(text)}")


def _missing_database(name: str) -> str:
    is_missing = name[:1].isalpha() and not Path("/etc/services").exists()
    return " (names need the package 'netbase')" if is_missing else ""
