"""Formats a logged packet as a line of ``/var/log/pve-firewall.log``, and reads a line's time. Pure."""

from __future__ import annotations

import ipaddress
import re
import struct
from contextlib import suppress
from datetime import datetime
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.config.fw.model import ICMP, ICMPV6, TCP, UDP
from quorate.firewall.compiler.guest_port import PORT_NAME

_MONTHS: Final = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")
_PREFIX: Final = re.compile(r":([0-9]+|port):([0-7]):([!-9;-~]+): ([ -~]*)")
_TIME: Final = re.compile(r"\S+ \S+ \S+ ([0-9]{2})/(\w{3})/([0-9]{4}):([0-9:]{8}) ([+-][0-9]{4}) ")
_TCP_FLAGS: Final = (("URG", 32), ("ACK", 16), ("PSH", 8), ("RST", 4), ("SYN", 2), ("FIN", 1))
_EXTENSION_HEADERS: Final = (0, 43, 60)


@dataclass(frozen=True, slots=True)
class LoggedPacket:
    """``interfaces``: by label, such as ``IN`` or ``PHYSOUT``. ``payload``: from the IP header on."""

    prefix: str
    interfaces: dict[str, str]
    link_header: bytes
    payload: bytes


def format_line(packet: LoggedPacket, when: datetime) -> str:
    """Return the line without its end. ``when`` has a time zone."""
    match = _PREFIX.fullmatch(packet.prefix)
    owner, level, chain, text = match.groups() if match else ("0", "6", "-", "")
    if owner == "port":
        side = "IN" if chain.endswith("-OUT") else "OUT"
        port = PORT_NAME.fullmatch(packet.interfaces.get(f"PHYS{side}") or packet.interfaces.get(side, ""))
        owner = port[2] if port else "0"
    words = [f"{label}={name}" for label, name in packet.interfaces.items()]
    if packet.link_header:
        words.append(f"MAC={packet.link_header.hex(':')}")
    with suppress(struct.error, ValueError, IndexError):  # truncated: log what there is
        _describe_ip(packet.payload, words)
    stamp = f"{when:%d}/{_MONTHS[when.month - 1]}/{when:%Y:%H:%M:%S %z}"
    return f"{owner} {level} {chain} {stamp} {text}{' '.join(words)}"


def line_time(line: str) -> float | None:
    """Return the time of a line in seconds since the epoch; None if it has none."""
    with suppress(ValueError):
        if match := _TIME.match(line):
            day, month, year, clock, zone = match.groups()
            return datetime.fromisoformat(
                f"{year}-{_MONTHS.index(month) + 1:02}-{day}T{clock}{zone}"
            ).timestamp()
    return None


def _describe_ip(data: bytes, words: list[str]) -> None:
    if data[0] >> 4 == 4:
        first, tos, length, ident, fragment, ttl, protocol = struct.unpack_from("!BBHHHBB", data)
        words += [f"SRC={ipaddress.IPv4Address(data[12:16])}", f"DST={ipaddress.IPv4Address(data[16:20])}"]
        words.append(f"LEN={length} TOS=0x{tos & 0x1E:02X} PREC=0x{tos & 0xE0:02X} TTL={ttl} ID={ident}")
        words += [name for name, bit in (("DF", 0x4000), ("MF", 0x2000)) if fragment & bit]
        if fragment & 0x1FFF:
            words.append(f"FRAG={fragment & 0x1FFF} PROTO={protocol}")
            return
        offset = (first & 15) * 4
    elif data[0] >> 4 == 6:
        first, length, protocol, hops = struct.unpack_from("!IHBB", data)
        words += [f"SRC={ipaddress.IPv6Address(data[8:24])}", f"DST={ipaddress.IPv6Address(data[24:40])}"]
        words.append(f"LEN={length} TC={first >> 20 & 255} FLOWLBL={first & 0xFFFFF} HOPLIMIT={hops}")
        offset = 40
        while protocol in _EXTENSION_HEADERS:
            protocol, offset = data[offset], offset + 8 + 8 * data[offset + 1]
    else:
        return
    _describe_transport(protocol, data[offset:], words)


def _describe_transport(protocol: int, data: bytes, words: list[str]) -> None:
    words.append(
        f"PROTO={({TCP: 'TCP', UDP: 'UDP', ICMP: 'ICMP', ICMPV6: 'ICMPV6'}).get(protocol, protocol)}"
    )
    if protocol == TCP:
        sport, dport, sequence, ack, flags, window = struct.unpack_from("!HHIIHH", data)
        words.append(f"SPT={sport} DPT={dport} SEQ={sequence} ACK={ack} WINDOW={window}")
        words += [name for name, bit in _TCP_FLAGS if flags & bit]
    elif protocol == UDP:
        words.append("SPT={} DPT={} LEN={}".format(*struct.unpack_from("!HHH", data)))
    elif protocol in (ICMP, ICMPV6):
        words.append(f"TYPE={data[0]} CODE={data[1]}")
        if data[0] in ((0, 8) if protocol == ICMP else (128, 129)):
            words.append("ID={} SEQ={}".format(*struct.unpack_from("!HH", data, 4)))
