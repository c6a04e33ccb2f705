"""Compiles what hosts and guests have in common: users' rules, groups, policies and logging. Pure.

It never emits anonymous sets. The kernel searches a table's sets linearly for each new one, so that 20,000
rules with a port list would take minutes to load. Short lists become several rules, long ones a named set.
"""

from __future__ import annotations

import hashlib
import marshal
from collections.abc import Iterable, Iterator
from itertools import product
from typing import Final

from quorate.config.fw.model import (
    CLUSTER_FILE,
    ICMP,
    ICMPV6,
    LOG_LEVELS,
    TCP,
    UDP,
    Addresses,
    FirewallFile,
    Ranges,
    Rule,
    Service,
)
from quorate.config.fw.options import LOG_RATELIMIT, MAX_OPTION, option
from quorate.firewall.compiler.ruleset import (
    ETHERTYPES,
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

MAX_INLINE: Final = 3
"""Ranges of one condition that become rules of their own. Four conditions multiply it to at most 81."""
MIN_HASHED: Final = 1000
"""From this size on, single addresses get a hash set, which loads and matches faster than intervals."""
LOG_GROUP: Final = 0
PORT_OWNER: Final = "port"
"""In a log prefix instead of a VMID: the chain is shared, so the VMID follows from the port's name."""
POLICY_COUNTER: Final = "policy"

Conditions = tuple[Match, ...]

_ICMP_ERRORS: Final = (
    *(Service(ICMP, icmp_type=number) for number in (3, 11, 12)),
    *(Service(ICMPV6, icmp_type=number) for number in (1, 2, 3, 4)),
)
_NOISE: Final = (
    Service(UDP, dports=numbers(135, (137, 139), 445, 1900)),
    Service(UDP, sports=numbers(53)),
    Service(TCP, dports=numbers(135, 139, 445)),
)
_NOT_UNICAST: Final = ((Match("meta pkttype", "broadcast"),), (Match("meta pkttype", "multicast"),))


def counter_keys(rules: Iterable[Rule]) -> Iterator[tuple[Rule, str]]:
    """Pair rules with the keys of their hit counts, which survive moves and changes of comments."""
    seen: dict[str, int] = {}
    for rule in rules:
        text = rule.text
        seen[text] = seen.get(text, 0) + 1
        yield rule, hashlib.blake2s(f"{seen[text]} {text}".encode(), digest_size=6).hexdigest()


def group_chain(name: str, direction: str) -> str:
    return f"GROUP-{name}-{direction.upper()}"


class Builder:
    """Collects the chains and sets of one table. ``can_reject``: the kernel has this family's module."""

    def __init__(self, family: str, cluster: FirewallFile, *, can_reject: bool = True) -> None:
        self.table = Table(family)
        self.cluster = cluster
        self.main_names: dict[str, str] = {}
        self._can_reject = can_reject
        self._addresses: dict[tuple[str, Addresses], list[Match]] = {}
        self._services: dict[Service, list[Conditions]] = {}
        limit = LOG_RATELIMIT.parse(str(option(cluster, "log_ratelimit")))
        burst = min(max(1, int(str(limit.get("burst", 5)))), MAX_OPTION)
        rate = f"limit rate {limit.get('rate', '1/second')} burst {burst} packets "
        self._log_limit = rate if limit.get("enable", True) else ""

    def family(self, version: int) -> Match:
        if self.table.family == HOST:
            return Match("meta nfproto", f"ipv{version}")
        return equals("meta protocol", ETHERTYPES[version])

    def one_of(self, name: str, ranges: Ranges, kind: str) -> list[Match]:
        """Return disjoint alternatives that together match the ranges. ``kind``: their type in nft."""
        if len(ranges) == 1:
            return [Match(name, ranges)]
        if len(ranges) <= MAX_INLINE:
            return [Match(name, (span,)) for span in ranges]
        parts = [ranges]
        if len(ranges) >= MIN_HASHED:
            parts = [tuple(r for r in ranges if r[0] == r[1]), tuple(r for r in ranges if r[0] != r[1])]
        matches = []
        for part in filter(None, parts):
            content = marshal.dumps((kind, part), 2)  # later versions depend on the objects' identities
            set_name = "set-" + hashlib.blake2s(content, digest_size=12).hexdigest()
            self.table.sets[set_name] = (kind, part)
            matches.append(Match(name, part, set_name=set_name))
        return matches

    def addresses(self, side: str, addresses: Addresses, version: int) -> list[Match]:
        """Return the alternatives for ``saddr`` or ``daddr`` in one IP version."""
        key = (f"{'ip' if version == 4 else 'ip6'} {side}", addresses)
        if key not in self._addresses:
            self._addresses[key] = self.one_of(key[0], addresses.ranges(version), f"ipv{version}_addr")
        return self._addresses[key]

    def conditions(
        self,
        services: Iterable[Service] = (Service(),),
        source: Addresses | None = None,
        dest: Addresses | None = None,
        ipversion: int | None = None,
    ) -> Iterator[Conditions]:
        """Yield the alternatives that together match these packets."""
        for service in services:
            required = {ICMP: 4, ICMPV6: 6}.get(service.protocol or 0)
            if required is not None and ipversion not in (None, required):
                continue
            only = required or ipversion
            if source is None and dest is None:
                network: list[Conditions] = [(self.family(only),) if only else ()]
            else:
                network = []
                for version in (only,) if only else (4, 6):
                    sides = [] if source is None else [self.addresses("saddr", source, version)]
                    if dest is not None:
                        sides.append(self.addresses("daddr", dest, version))
                    network += product(*sides)
            for first in network:
                for second in self._service(service):
                    yield first + second

    def builtin(self, description: str, verdict: Verdict, conditions: Iterable[Conditions]) -> list[NftRule]:
        origin = Origin(description)
        return [NftRule(matches, verdict, origin) for matches in conditions]

    def icmp_errors(self) -> list[NftRule]:
        return self.builtin("ICMP error", Verdict.ACCEPT, self.conditions(_ICMP_ERRORS))

    def icmpv6(self, description: str, verdict: Verdict, *types: int) -> list[NftRule]:
        services = [Service(ICMPV6, icmp_type=number) for number in types]
        return self.builtin(description, verdict, self.conditions(services))

    def connection_state(self, *, allow_invalid: bool) -> list[NftRule]:
        known = NftRule(
            (Match("ct state", "established,related"),), Verdict.ACCEPT, Origin("known connection")
        )
        invalid = NftRule((Match("ct state", "invalid"),), Verdict.DROP, Origin("invalid packet"))
        return [known] if allow_invalid else [known, invalid]

    def blacklist(self) -> list[NftRule]:
        ipsets = (self.cluster.ipsets.get("blacklist"), self.cluster.assumed_ipsets.get("blacklist"))
        conditions = [
            matches for ipset in filter(None, ipsets) for matches in self.conditions(source=ipset.addresses)
        ]
        return self.builtin("IP set 'blacklist'", Verdict.DROP, conditions)

    def log(self, matches: Conditions, level: int | str, owner: str, chain: str, text: str) -> list[NftRule]:
        """Return the rule that logs, if any; a separate one, as the rate limit must not skip the verdict."""
        if level == "nolog":
            return []
        prefix = f":{owner}:{LOG_LEVELS.index(str(level))}:{chain}: {text}: "
        statement = f'{self._log_limit}log prefix "{prefix}" group {LOG_GROUP}'
        return [NftRule(matches, Verdict.CONTINUE, statement=statement)]

    def user_rules(
        self,
        rules: Iterable[tuple[Rule, str]],
        direction: str,
        place: Origin,
        owner: str,
        chain: str,
        nic: str | None = None,
        limit: int | None = None,
    ) -> list[NftRule]:
        """Compile one direction. ``owner``, ``chain``: for the log; ``nic``: a guest's ``netN``.

        A result of more than ``limit`` rules is incomplete, and must not be loaded.
        """
        compiled: list[NftRule] = []
        for rule, counter in rules:
            if limit is not None and len(compiled) > limit:
                break
            is_faulty = direction in rule.blocks
            kind = rule.fields.get("type")
            if not is_faulty and (not rule.enable or rule.errors or kind not in (direction, "group")):
                continue
            interface: Conditions = ()
            if rule.iface is not None and nic is None:
                if direction == "forward":
                    continue
                device = self.main_names.get(rule.iface, rule.iface)
                interface = (Match("iifname" if direction == "in" else "oifname", f'"{device}"'),)
            elif rule.iface not in (None, nic):
                continue
            origin = Origin("", place.file, rule, place.group)
            action = rule.fields.get("action", "")
            if is_faulty:
                compiled += self._instead_of_faulty(rule, direction, interface, origin)
            elif kind == "group":
                if (target := self._group(action.lower(), direction)) is not None:
                    compiled.append(NftRule(interface, Verdict.JUMP, origin, target, "", counter))
            else:
                verdict = self._verdict(action, direction)
                for matches in self.conditions(rule.services, rule.source, rule.dest, rule.ipversion):
                    if "log" in rule.fields:
                        compiled += self.log(interface + matches, rule.fields["log"], owner, chain, action)
                    compiled.append(NftRule(interface + matches, verdict, origin, "", "", counter))
        return compiled

    def policy(
        self, file: FirewallFile, path: str, direction: str, level: int | str, owner: str, chain: str
    ) -> list[NftRule]:
        """Return the end of a chain: the policy, and before one that blocks, noise and logging."""
        action = str(option(file, f"policy_{direction}"))
        verdict = self._verdict("DROP" if (direction, action) == ("forward", "REJECT") else action, direction)
        last = NftRule((), verdict, Origin(f"policy_{direction}: {action}", path), counter=POLICY_COUNTER)
        if action == "ACCEPT":
            return [last]
        if "before-policy" not in self.table.chains:
            noise = [*_NOT_UNICAST, *self.conditions(_NOISE)]
            self.table.chains["before-policy"] = [
                *self.icmp_errors(),
                *self.builtin(
                    "common noise, which the policy drops without a log entry", Verdict.DROP, noise
                ),
            ]
        log = self.log((), level, owner, chain, f"policy {action}")
        return [NftRule((), Verdict.JUMP, target="before-policy"), *log, last]

    def _instead_of_faulty(
        self, rule: Rule, direction: str, interface: Conditions, origin: Origin
    ) -> Iterator[NftRule]:
        """Drop all that a faulty line may have been meant to block, except what the cluster needs."""
        origin = origin._replace(description="faulty line, applied without its invalid parts")
        for matches in self.conditions(rule.services, rule.source, rule.dest):
            if self.table.family == HOST and direction != "forward":
                yield NftRule(interface + matches, Verdict.JUMP, target=f"automatic-{direction}")
            yield NftRule(interface + matches, Verdict.DROP, origin)

    def _group(self, name: str, direction: str) -> str | None:
        if name not in self.cluster.groups:
            return None
        chain = group_chain(name, direction)
        if chain not in self.table.chains:
            rules = counter_keys(self.cluster.groups[name].lines)
            owner = "0" if self.table.family == HOST else PORT_OWNER
            place = Origin(file=CLUSTER_FILE, group=name)
            self.table.chains[chain] = self.user_rules(rules, direction, place, owner, chain)
        return chain if self.table.chains[chain] else None

    def _verdict(self, action: str, direction: str) -> Verdict:
        if action != "REJECT":
            return Verdict[action]
        is_host = self.table.family == HOST
        if not self._can_reject or (not is_host and direction == "in"):
            return Verdict.SILENT_REJECT
        answer = "port-unreachable" if is_host else "admin-prohibited"
        self.table.chains["reject-packet"] = [
            *self.builtin("", Verdict.DROP, _NOT_UNICAST),
            NftRule((IS_TCP,), Verdict.CONTINUE, statement="reject with tcp reset"),
            NftRule((), Verdict.CONTINUE, statement=f"reject with icmpx type {answer}"),
            NftRule((), Verdict.DROP),
        ]
        return Verdict.REJECT

    def _service(self, service: Service) -> list[Conditions]:
        if service not in self._services:
            parts = [] if service.protocol is None else [[equals("meta l4proto", service.protocol)]]
            for name, ports in (("th sport", service.sports), ("th dport", service.dports)):
                if ports:
                    parts.append(self.one_of(name, ports, "inet_service"))
            icmp = "icmp" if service.protocol == ICMP else "icmpv6"
            for name, number in (("type", service.icmp_type), ("code", service.icmp_code)):
                if number is not None:
                    parts.append([equals(f"{icmp} {name}", number)])
            self._services[service] = list(product(*parts))
        return self._services[service]
