"""Walks compiled tables with the first packet of a connection, and names the rule that decides. Pure."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping
from dataclasses import field
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.config.fw.model import ICMP, ICMPV6, Network, shown
from quorate.firewall.compiler.guest_port import GuestPort
from quorate.firewall.compiler.nft_text import format_rule
from quorate.firewall.compiler.ruleset import ETHERTYPES, GUESTS, HOST, Match, NftRule, Origin, Table, Verdict

NOT_FILTERED: Final = Origin("no firewall applies to this packet")
_ACTIONS: Final = {
    Verdict.ACCEPT: "ACCEPT",
    Verdict.DROP: "DROP",
    Verdict.REJECT: "REJECT",
    Verdict.SILENT_REJECT: "REJECT",
}

_Fields = Mapping[str, int | str]


@dataclass(frozen=True, slots=True)
class Packet:
    """``source``, ``dest``: single addresses of one IP version. Echo requests are the default for ICMP."""

    source: Network
    dest: Network
    protocol: int
    sport: int | None = None
    dport: int | None = None
    icmp_type: int | None = None
    icmp_code: int = 0


@dataclass(frozen=True, slots=True)
class Zone:
    """A sender or receiver: the node itself, a guest's port, or else something behind ``interface``."""

    is_host: bool = False
    port: GuestPort | None = None
    interface: str = ""


@dataclass(slots=True)
class Outcome:
    """``is_silent``: a REJECT that cannot answer the sender. ``trace``: the rules that matched."""

    action: str = "ACCEPT"
    origin: Origin = NOT_FILTERED
    is_silent: bool = False
    trace: list[str] = field(default_factory=list)


def simulate(tables: Mapping[str, Table], packet: Packet, sender: Zone, receiver: Zone) -> Outcome:
    """Follow a packet through the sender's, the node's and the receiver's chains."""
    fields = _fields(packet) | {"iifname": f'"{sender.interface}"', "oifname": f'"{receiver.interface}"'}
    stages = []
    if sender.port is not None:
        fields["ether saddr"] = sender.port.mac or ""
        stages.append((GUESTS, f"{sender.port.name}-OUT"))
    if sender.is_host or receiver.is_host:
        stages.append((HOST, "output" if sender.is_host else "input"))
    elif sender.interface != receiver.interface:
        stages.append((HOST, "forward"))
    if receiver.port is not None:
        stages.append((GUESTS, f"{receiver.port.name}-IN"))
    outcome = Outcome()
    for family, chain in stages:
        if family in tables and chain in tables[family].chains:
            rule = _walk(tables[family], chain, fields, outcome.trace)
            assert rule is not None  # each of these chains ends with a policy
            outcome.action, outcome.origin = _ACTIONS[rule.verdict], rule.origin
            outcome.is_silent = rule.verdict is Verdict.SILENT_REJECT
            if rule.verdict is not Verdict.ACCEPT:
                break
    return outcome


def describe(origin: Origin, *, with_text: bool = True) -> str:
    """Name the file, line and text of a rule, or the built-in rule."""
    if origin.rule is None:
        return f"{origin.file}: {origin.description}" if origin.file else origin.description
    group = f" (group {origin.group})" if origin.group else ""
    note = f" ({origin.description})" if origin.description else ""
    return (
        f"{origin.file}:{origin.rule.line}{group}{f': {shown(origin.rule.text)}' if with_text else ''}{note}"
    )


def _walk(table: Table, chain: str, fields: _Fields, trace: list[str]) -> NftRule | None:
    for rule in table.chains[chain]:
        if not all(_matches(match, fields) for match in rule.matches):
            continue
        trace.append(f"{chain}: {format_rule(rule)}")
        if rule.verdict is Verdict.RETURN:
            return None
        if rule.verdict in _ACTIONS:
            return rule
        if (
            rule.verdict is Verdict.JUMP
            and (deciding := _walk(table, rule.target, fields, trace)) is not None
        ):
            return deciding
    return None


def _matches(match: Match, fields: _Fields) -> bool:
    """As in the kernel, a condition on a field that the packet lacks fails even if it is negated."""
    value = fields.get(match.field)
    if value is None:
        return False
    if isinstance(match.values, str) or isinstance(value, str):
        return (value == match.values) != match.negated
    index = bisect_right(match.values, value, key=lambda span: span[0])
    return (index > 0 and value <= match.values[index - 1][1]) != match.negated


def _fields(packet: Packet) -> dict[str, int | str]:
    version, dest = packet.source.version, packet.dest.first
    ip = "ip" if version == 4 else "ip6"
    is_multicast = dest >> 28 == 0xE if version == 4 else dest >> 120 == 0xFF
    is_broadcast = version == 4 and dest == 2**32 - 1
    fields: dict[str, int | str | None] = {
        "meta nfproto": f"ipv{version}",
        "meta protocol": ETHERTYPES[version],
        "meta pkttype": "multicast" if is_multicast else "broadcast" if is_broadcast else "host",
        "meta l4proto": packet.protocol,
        f"{ip} saddr": packet.source.first,
        f"{ip} daddr": dest,
        "th sport": packet.sport,
        "th dport": packet.dport,
    }
    if packet.protocol in (ICMP, ICMPV6):
        name, echo = ("icmp", 8) if packet.protocol == ICMP else ("icmpv6", 128)
        fields[f"{name} type"] = echo if packet.icmp_type is None else packet.icmp_type
        fields[f"{name} code"] = packet.icmp_code
    return {name: value for name, value in fields.items() if value is not None}
