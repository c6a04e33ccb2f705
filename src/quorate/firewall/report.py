"""Answers what the firewall of this node does: its status, its hit counts, and its verdict for a packet."""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from itertools import product
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.base.errors import QuorateError, raising
from quorate.config.fw.model import CLUSTER_FILE, DIRECTIONS, ICMP, ICMPV6, Level, Rule, RuleList, guest_file
from quorate.config.fw.values import parse_icmp_type, parse_network, parse_protocol
from quorate.firewall import environment, netlink
from quorate.firewall.compiler.builder import POLICY_COUNTER, counter_keys, group_chain
from quorate.firewall.compiler.guest_compiler import allowed_sources
from quorate.firewall.compiler.guest_port import ZONE_PATTERN, GuestPort
from quorate.firewall.compiler.interface_checks import check_guest_rules, check_host_rules
from quorate.firewall.compiler.nft_text import Rendered, format_range
from quorate.firewall.compiler.ruleset import GUESTS, HOST, Origin
from quorate.firewall.compiler.simulator import NOT_FILTERED, Outcome, Packet, Zone, simulate
from quorate.firewall.loader import Loader
from quorate.firewall.lockout import CLIENT_PORT, blocked_members, route_to
from quorate.firewall.plan import Finding, Plan, Planner, Texts
from quorate.firewall.ports import configured_port, running_ports
from quorate.firewall.state import State, read_text
from quorate.node.host import AddressError, Host

_EXAMPLES: Final = {4: ("100.100.1.2", "100.200.3.4"), 6: ("2001:db8:1::2", "2001:db8:2::4")}
"""The default source and destination outside of the node."""


class SimulationError(QuorateError):
    """The packet cannot exist."""


@dataclass(frozen=True, slots=True)
class Status:
    """``is_pending``: the loaded rules differ from the plan. ``error``: why the daemon could not load it.

    ``blocked_members``: the rules that block SSH or the API between this node and others.
    """

    plan: Plan
    is_running: bool
    is_pending: bool
    error: str
    blocked_members: list[str]


@dataclass(frozen=True, slots=True, kw_only=True)
class Question:
    """A packet to simulate, from zone ``sender`` to zone ``receiver``."""

    sender: str = "outside"
    receiver: str = "host"
    protocol: str = "tcp"
    source: str | None = None
    dest: str | None = None
    sport: int | None = None
    dport: int | None = None
    icmp_type: str | None = None


@dataclass(frozen=True, slots=True)
class Answer:
    source: str
    dest: str
    outcome: Outcome
    findings: list[Finding]
    position: int | None


def status(host: Host, vmid: int | None = None) -> Status:
    """Compare the files with the kernel, or only those of one guest. Raises CfsError, FirewallError."""
    state, loader = State(host.settings), Loader(host)
    if vmid is None:
        ports, facts = running_ports(host), environment.collect(host)
        plan = Planner(host).plan(Texts.read(host, ports), facts)
        plan.findings += check_host_rules(host, plan, dict(facts.main_names))
        rendered = {family: Rendered(table) for family, table in plan.tables.items()}
        is_current = all(loader.is_current(family, rendered.get(family)) for family in (HOST, GUESTS))
    else:
        ports = [port for port in running_ports(host) if port.vmid == vmid]
        plan = Planner(host).plan(Texts.read(host, ports), None)
        table, loaded = plan.tables.get(GUESTS), loader.tables.get(GUESTS)
        if table is None or loaded is None:
            is_current = table is None and (loaded is None or not any(p.name in loaded.ports for p in ports))
        else:
            is_current = not Rendered(table).changed_chains(loaded)
    plan.findings += check_guest_rules(plan, ports)
    is_pending = not is_current or bool(loader.damaged())
    blocked = blocked_members(host, plan.tables[HOST]) if HOST in plan.tables else []
    return Status(plan, state.is_daemon_running(), is_pending, read_text(state.error), blocked)


def hit_counts(
    host: Host, rules: RuleList, level: Level, name: str
) -> tuple[list[tuple[int, int]], dict[str, tuple[int, int]]]:
    """Return packets and bytes on this node for each position of ``rules``, and for each policy.

    ``name``: of the group, or the guest's VMID. Raises OSError.
    """
    loaded = Loader(host).tables
    ports = [port for table in loaded.values() for port in table.ports if str(GuestPort(port).vmid) == name]
    counts: dict[str, list[tuple[int, int]]] = {}
    for direction in DIRECTIONS:
        if level is Level.GROUP:
            chains = [group_chain(name, direction)]
        elif level is Level.GUEST:
            chains = [f"{port}-{direction.upper()}" for port in ports]
        else:
            chains = [f"{level}-{direction}", direction if direction == "forward" else f"{direction}put"]
        for family, chain in product(loaded, chains):
            for key, count in netlink.counts(family, chain).items():
                counts.setdefault(direction if key == POLICY_COUNTER else key, []).append(count)
    by_position = [_sum(counts.get(key, ())) for rule, key in counter_keys(rules.lines) if rule.raw is None]
    return by_position, {
        direction: _sum(counts[direction]) for direction in DIRECTIONS if direction in counts
    }


def ask(host: Host, question: Question, plan: Plan | None = None) -> Answer:
    """Simulate a packet under a plan, or the current files. Raises SimulationError, CfsError."""
    if question.sender == question.receiver:
        raise SimulationError("'from' and 'to' must differ")
    sender, receiver = _zone(host, question.sender), _zone(host, question.receiver)
    ports = [zone.port for zone in (sender, receiver) if zone.port is not None]
    plan = plan or Planner(host).plan(Texts.read(host, ports), environment.collect(host))
    with raising(SimulationError, ValueError):
        protocol = parse_protocol(question.protocol)
        is_ipv6 = ":" in f"{question.source}{question.dest}" or protocol == ICMPV6
        version = 6 if is_ipv6 else 4
        source = (
            question.source
            or _default_address(host, plan, sender, version, question.dest)
            or _EXAMPLES[version][0]
        )
        dest = (
            question.dest or _default_address(host, plan, receiver, version, source) or _EXAMPLES[version][1]
        )
        packet = _packet(question, protocol, source, dest)
    if question.sender == "outside":
        sender = _outside(host, receiver, source)
    if question.receiver == "outside":
        receiver = _outside(host, sender, dest)
    outcome = simulate(plan.tables, packet, sender, receiver)
    if outcome.origin == NOT_FILTERED and (causes := _why_unfiltered(plan, ports)):
        outcome.origin = Origin(f"{NOT_FILTERED.description}: {', '.join(causes)}")
    return Answer(source, dest, outcome, plan.findings, _position(plan, outcome.origin.rule))


def _why_unfiltered(plan: Plan, ports: Iterable[GuestPort]) -> list[str]:
    if not plan.is_enabled:
        return [f"{CLUSTER_FILE} lacks 'enable: 1'"]
    return [
        f"{guest_file(port.vmid)} lacks 'enable: 1'"
        if port.firewall
        else f"{port.nic} of guest {port.vmid} lacks 'firewall=1'"
        for port in ports
    ]


def _position(plan: Plan, rule: Rule | None) -> int | None:
    files = (plan.cluster, plan.host, *plan.guests.values())
    lists = (*(file.rules for file in files), *plan.cluster.groups.values())
    return next((pos for rules in lists for pos, other in enumerate(rules.rules) if other is rule), None)


def _packet(question: Question, protocol: int, source: str, dest: str) -> Packet:
    ends = parse_network(source), parse_network(dest)
    if ends[0].version != ends[1].version or {ICMP: 6, ICMPV6: 4}.get(protocol) == ends[0].version:
        raise ValueError("the addresses and the protocol are not of one IP version")
    if protocol in (ICMP, ICMPV6):
        number, code = parse_icmp_type(question.icmp_type or "echo-request", protocol)
        return Packet(*ends, protocol, icmp_type=number, icmp_code=code or 0)
    return Packet(*ends, protocol, CLIENT_PORT if question.sport is None else question.sport, question.dport)


def _zone(host: Host, name: str) -> Zone:
    match = re.fullmatch(ZONE_PATTERN, name)
    assert match is not None
    if not match[1]:
        return Zone(is_host=name == "host", interface=name.partition("/")[0] if "/" in name else "")
    device = f"{'tap' if match[1] == 'vm' else 'veth'}{match[2]}i{int(match[3] or 0)}"
    is_running = host.settings.at(f"/sys/class/net/{device}").exists()
    port = next((p for p in running_ports(host) if p.name == device), None) if is_running else None
    port = port or configured_port(host, device)
    if port is None:
        kind = "VM" if match[1] == "vm" else "container"
        raise SimulationError(
            f"node '{host.node}' has no {kind} {match[2]} with a NIC 'net{int(match[3] or 0)}'"
        )
    return Zone(port=port, interface=port.bridge)


def _outside(host: Host, other: Zone, address: str) -> Zone:
    """A guest's peer is on its bridge; the node's is where the route leads."""
    interface = other.interface if other.port else route_to(host, address).get("dev", "lo")
    return Zone(interface="vmbr0" if interface == "lo" else interface)


def _default_address(host: Host, plan: Plan, zone: Zone, version: int, peer: str | None) -> str | None:
    if zone.is_host:
        with suppress(AddressError):
            if parse_network(own := host.local_ip()).version == version:
                return own
        return route_to(host, peer).get("prefsrc") if peer else None
    if zone.port is None:
        return None
    static = [text for text in zone.port.addresses if (":" in text) == (version == 6)]
    file = plan.guests.get(zone.port.vmid)
    allowed = None if file is None else allowed_sources(file, zone.port)
    if static or allowed is None or not allowed.ranges(version):
        return next(iter(static), None)
    first = allowed.ranges(version)[0][0]
    return format_range(f"ipv{version}_addr", first, first)


def _sum(counts: Iterable[tuple[int, int]]) -> tuple[int, int]:
    listed = list(counts)
    return sum(packets for packets, _ in listed), sum(size for _, size in listed)
