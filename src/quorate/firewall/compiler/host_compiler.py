"""Compiles the table for a node's own and routed traffic. Pure."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from quorate.config.fw.model import (
    CLUSTER_FILE,
    TCP,
    UDP,
    Addresses,
    FirewallFile,
    Network,
    Service,
    host_file,
)
from quorate.config.fw.options import HELPERS, option
from quorate.firewall.compiler.automatic import (
    Allowance,
    Environment,
    corosync_allowances,
    service_allowances,
)
from quorate.firewall.compiler.builder import Builder, Conditions, counter_keys
from quorate.firewall.compiler.ruleset import (
    HOST,
    IS_TCP,
    Match,
    NftRule,
    Origin,
    Table,
    Verdict,
    equals,
    numbers,
)

IGMP: Final = 2
MLD: Final = (130, 131, 132, 143)
"""ICMPv6 types. Without them, switches that snoop stop forwarding neighbor solicitations."""
NDP: Final = (133, 134, 135, 136, 137)
MAX_SYN_SOURCES: Final = 65535
"""Addresses whose SYN rate is tracked; further ones are not limited."""

_SMURFS: Final = Addresses.of(
    [
        Network(4, 0xE0000000, 0xEFFFFFFF),
        Network(4, 2**32 - 1, 2**32 - 1),
        Network(6, 0xFF << 120, 2**128 - 1),
    ]
)
_ALL_FLAGS: Final = "fin|syn|rst|psh|ack|urg"
_BAD_FLAGS: Final = (
    (_ALL_FLAGS, "fin|psh|urg"),
    (_ALL_FLAGS, "0"),
    ("syn|rst", "syn|rst"),
    ("fin|syn", "fin|syn"),
)
_IPV4_HELPERS: Final = ("irc", "netbios-ns", "pptp", "snmp")


def compile_host(
    cluster: FirewallFile, host: FirewallFile, environment: Environment, helpers: Collection[str] = ()
) -> Table:
    """``helpers``: the connection tracking helpers that are configured and that the kernel has."""
    builder = Builder(HOST, cluster)
    builder.main_names = {other: name for other, name in environment.main_names if '"' not in name}
    table = builder.table
    allow_invalid = bool(option(host, "nf_conntrack_allow_invalid"))
    services = service_allowances(environment, cluster)
    for direction, hook, interface in (("in", "input", "iifname"), ("out", "output", "oifname")):
        table.chains[f"automatic-{direction}"] = _allow(builder, services, direction)
        table.hooks[hook] = f"hook {hook} priority 0"
        table.chains[hook] = [
            NftRule((Match(interface, '"lo"'),), Verdict.ACCEPT, Origin("loopback")),
            *_allow(builder, corosync_allowances(environment), direction),
            *builder.connection_state(allow_invalid=allow_invalid),
            *builder.icmp_errors(),
            *builder.builtin("IGMP", Verdict.ACCEPT, builder.conditions([Service(IGMP)], ipversion=4)),
            *builder.icmpv6(
                "neighbor discovery", Verdict.ACCEPT, *(MLD + NDP if option(host, "ndp") else ())
            ),
            *(_protection(builder, host) if direction == "in" else ()),
            *_user_chains(builder, host, environment.node, direction),
            NftRule((), Verdict.JUMP, target=f"automatic-{direction}"),
            *_policy(builder, host, direction),
        ]
    for version, ip in ((4, "ip"), (6, "ip6")):  # filled by `temporary.allow_server`
        table.frame.append(f"set temporary{version} {{ type ipv{version}_addr; flags timeout; }}")
        table.chains["automatic-out"].append(
            NftRule((Match(f"{ip} daddr", f"@temporary{version}"),), Verdict.ACCEPT)
        )
    forward = _user_chains(builder, host, environment.node, "forward")
    blacklist = builder.blacklist()
    is_filtered = forward or option(cluster, "policy_forward") != "ACCEPT"
    if is_filtered or blacklist:
        table.hooks["forward"] = "hook forward priority 0"
        # A blacklist alone must not break asymmetric routes, whose packets count as invalid
        state = builder.connection_state(allow_invalid=allow_invalid or not is_filtered)
        table.chains["forward"] = [*state, *blacklist, *forward, *_policy(builder, host, "forward")]
    if option(host, "protection_synflood"):
        _limit_syn_rate(builder, host)
    if helpers:
        _assign_helpers(builder, helpers)
    return table


def helper_declaration(name: str) -> str:
    family = "ip" if name in _IPV4_HELPERS else "inet"
    return f'ct helper helper-{name} {{ type "{name}" protocol {HELPERS[name][0]}; l3proto {family}; }}'


def _allow(builder: Builder, allowances: list[Allowance], direction: str) -> list[NftRule]:
    return [
        rule
        for allowance in allowances
        if allowance.direction == direction
        for rule in builder.builtin(
            f"automatic rule: {allowance.purpose}",
            Verdict.ACCEPT,
            builder.conditions(allowance.services, allowance.source, allowance.dest),
        )
    ]


def _protection(builder: Builder, host: FirewallFile) -> list[NftRule]:
    bad_flags: list[Conditions] = [
        (IS_TCP, Match(f"tcp flags & ({mask}) ==", flags)) for mask, flags in _BAD_FLAGS
    ]
    rules = builder.blacklist()
    for key, level, conditions in (
        ("nosmurfs", "smurf_log_level", list(builder.conditions(source=_SMURFS))),
        ("tcpflags", "tcp_flags_log_level", [*bad_flags, (IS_TCP, equals("th sport", 0))]),
    ):
        for matches in conditions if option(host, key) else ():
            rules += builder.log(matches, option(host, level), "0", f"PVEFW-{key}", "DROP")
            rules.append(NftRule(matches, Verdict.DROP, Origin(f"option '{key}'")))
    return rules


def _user_chains(builder: Builder, host: FirewallFile, node: str, direction: str) -> list[NftRule]:
    jumps = []
    for file, path in ((host, host_file(node)), (builder.cluster, CLUSTER_FILE)):
        rules = counter_keys([*file.stray, *file.rules.lines])
        if compiled := builder.user_rules(rules, direction, Origin(file=path), "0", _log_name(direction)):
            chain = f"{file.level}-{direction}"
            builder.table.chains[chain] = compiled
            jumps.append(NftRule((), Verdict.JUMP, target=chain))
    return jumps


def _policy(builder: Builder, host: FirewallFile, direction: str) -> list[NftRule]:
    level = option(host, f"log_level_{direction}")
    return builder.policy(builder.cluster, CLUSTER_FILE, direction, level, "0", _log_name(direction))


def _log_name(direction: str) -> str:
    return "PVEFW-FORWARD" if direction == "forward" else f"PVEFW-HOST-{direction.upper()}"


def _limit_syn_rate(builder: Builder, host: FirewallFile) -> None:
    """Drop floods before connection tracking, whose table they would fill."""
    rate, burst = (max(1, int(option(host, f"protection_synflood_{key}"))) for key in ("rate", "burst"))
    rules = [NftRule((Match("iifname", '"lo"'),), Verdict.ACCEPT)]
    for version, ip in ((4, "ip"), (6, "ip6")):
        # The kernel stores the limit in each element, so other values need another set
        name = f"syn{version}-{rate}-{burst}"
        builder.table.frame.append(
            f"set {name} {{ type ipv{version}_addr; size {MAX_SYN_SOURCES};"
            " flags dynamic,timeout; timeout 60s; }"
        )
        limit = f"{{ {ip} saddr limit rate over {rate}/second burst {burst} packets }}"
        matches = (IS_TCP, Match("tcp flags & (fin|syn|rst|ack) ==", "syn"), Match(f"update @{name}", limit))
        rules.append(NftRule(matches, Verdict.DROP))
    builder.table.hooks["synflood"] = "hook prerouting priority -300"
    builder.table.chains["synflood"] = rules


def _assign_helpers(builder: Builder, helpers: Collection[str]) -> None:
    rules = []
    for name in sorted(helpers):
        protocol, port = HELPERS[name]
        builder.table.frame.append(helper_declaration(name))
        service = Service(TCP if protocol == "tcp" else UDP, dports=numbers(port))
        for matches in builder.conditions([service], ipversion=4 if name in _IPV4_HELPERS else None):
            rules.append(NftRule(matches, Verdict.CONTINUE, statement=f'ct helper set "helper-{name}"'))
    for hook in ("prerouting", "output"):
        builder.table.hooks[f"helpers-{hook}"] = f"hook {hook} priority -10"
        builder.table.chains[f"helpers-{hook}"] = rules
