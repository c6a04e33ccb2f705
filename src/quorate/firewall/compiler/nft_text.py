"""Renders compiled tables as nft scripts that change only what differs from the loaded state. Pure.

Nothing but numbers and validated names reaches the text: no comment, and no name of an alias or IP set.
"""

from __future__ import annotations

import hashlib
import ipaddress
from collections.abc import Mapping
from dataclasses import field
from functools import lru_cache

from quorate.base.dataclass import dataclass
from quorate.config.fw.model import Ranges
from quorate.firewall.compiler.ruleset import TABLE, Match, NftRule, Table, Verdict

Counts = Mapping[tuple[str, str], tuple[int, int]]
"""Packets and bytes, by chain and counter key."""

_BYTES = [str(number) for number in range(256)]


@dataclass(slots=True)
class Inventory:
    """What a loaded table contains. ``chains``: the digest of each one's text, and its number of rules."""

    frame: str = ""
    chains: dict[str, tuple[str, int]] = field(default_factory=dict)
    sets: list[str] = field(default_factory=list)
    ports: list[str] = field(default_factory=list)


class Rendered:
    """A table with the text of its chains."""

    def __init__(self, table: Table) -> None:
        self.table = table
        self._chains = {name: "".join(map(_rule_line, rules)) for name, rules in table.chains.items()}
        self.inventory = Inventory(
            _digest(repr((table.frame, table.hooks))),
            {name: (_digest(text), len(table.chains[name])) for name, text in self._chains.items()},
            sorted(table.sets),
            sorted(table.ports),
        )

    def changed_chains(self, loaded: Inventory) -> list[str]:
        return [name for name, entry in self.inventory.chains.items() if loaded.chains.get(name) != entry]

    def replacement(self, counts: Counts | None = None) -> str:
        """Return the script that replaces the table. ``counts``: where the hit counts continue."""
        return removal(self.table.family) + self._additions(Inventory(), counts or {}, self.table.frame)

    def update(self, loaded: Inventory, counts: Counts, *, is_partial: bool = False) -> str:
        """Return the script that changes a table with the same frame. ``is_partial``: remove nothing."""
        where = f"{self.table.family} {TABLE}"
        changed = self.changed_chains(loaded)
        new = self.inventory
        gone = [] if is_partial else [name for name in loaded.chains if name not in new.chains]
        lines = [f"flush chain {where} {name}\n" for name in changed + gone if name in loaded.chains]
        if changed or set(new.ports) - set(loaded.ports):
            lines.append(self._additions(loaded, counts, []))
        if not is_partial:
            for port in sorted(set(loaded.ports) - set(new.ports)):
                lines += [f'delete element {where} ports-{side} {{ "{port}" }}\n' for side in ("in", "out")]
            lines += [f"delete chain {where} {name}\n" for name in gone]
            lines += [f"delete set {where} {name}\n" for name in sorted(set(loaded.sets) - set(new.sets))]
        return "".join(lines)

    def _additions(self, loaded: Inventory, counts: Counts, frame: list[str]) -> str:
        table = self.table
        lines = [f"table {table.family} {TABLE} {{\n", *(f"\t{line}\n" for line in frame)]
        lines += [_set(name, *table.sets[name]) for name in sorted(table.sets.keys() - set(loaded.sets))]
        counted = {chain for chain, _ in counts}
        for name in self.changed_chains(loaded):
            lines.append(f"\tchain {name} {{\n")
            if name in table.hooks:
                lines.append(f"\t\ttype filter {table.hooks[name]}; policy accept;\n")
            lines += [self._continued(name, counts) if name in counted else self._chains[name], "\t}\n"]
        lines.append("}\n")
        if ports := sorted(set(table.ports) - set(loaded.ports)):
            for side in ("in", "out"):
                elements = ", ".join(f'"{port}" : jump {port}-{side.upper()}' for port in ports)
                lines.append(f"add element {table.family} {TABLE} ports-{side} {{ {elements} }}\n")
        return "".join(lines)

    def _continued(self, name: str, counts: Counts) -> str:
        """Render a chain in which the first rule of each counter starts with the previous sum."""
        lines, seen = [], set()
        for rule in self.table.chains[name]:
            lines.append(_rule_line(rule, None if rule.counter in seen else counts.get((name, rule.counter))))
            seen.add(rule.counter)
        return "".join(lines)


def removal(family: str) -> str:
    """Return the script that deletes a table, whether it exists or not."""
    return f"add table {family} {TABLE}\ndelete table {family} {TABLE}\n"


def format_range(kind: str, first: int, last: int) -> str:
    """Render a range of the nft type ``kind``; networks in CIDR notation."""
    if not kind.endswith("_addr"):
        return str(first) if first == last else f"{first}-{last}"
    show, bits = (_ipv4, 32) if kind == "ipv4_addr" else (_ipv6, 128)
    host_bits = last - first
    if not host_bits:
        return show(first)
    if host_bits & (host_bits + 1) == 0 and first & host_bits == 0:
        return f"{show(first)}/{bits - host_bits.bit_length()}"
    return f"{show(first)}-{show(last)}"


def format_rule(rule: NftRule) -> str:
    return _rule_line(rule).strip()


def _rule_line(rule: NftRule, count: tuple[int, int] | None = None) -> str:
    words = [
        f"{match.field} @{match.set_name}" if match.set_name else _match(match) for match in rule.matches
    ]
    if rule.counter:
        words.append("counter" if count is None else f"counter packets {count[0]} bytes {count[1]}")
    words.append(rule.statement or (f"jump {rule.target}" if rule.verdict is Verdict.JUMP else rule.verdict))
    if rule.counter:
        words.append(f'comment "{rule.counter}"')
    return f"\t\t{' '.join(words)}\n"


@lru_cache(4096)
def _match(match: Match) -> str:
    name, values = match.field, match.values
    if not isinstance(values, str):
        is_ipv4 = name.startswith("ip ") or name == "arp saddr ip"
        values = format_range(
            "ipv4_addr" if is_ipv4 else "ipv6_addr" if name.startswith("ip6 ") else "", *values[0]
        )
    return f"{name} != {values}" if match.negated else f"{name} {values}"


def _set(name: str, kind: str, ranges: Ranges) -> str:
    is_interval = any(first != last for first, last in ranges)
    if kind == "ipv4_addr" and not is_interval:  # the large ones
        elements = ",".join([_ipv4(number) for number, _ in ranges])
    else:
        elements = ", ".join([format_range(kind, first, last) for first, last in ranges])
    layout = "flags interval" if is_interval else f"size {len(ranges)}"
    return f"\tset {name} {{ type {kind}; {layout}; elements = {{ {elements} }}; }}\n"


def _ipv4(number: int) -> str:
    a, b, c, d = number.to_bytes(4)
    return f"{_BYTES[a]}.{_BYTES[b]}.{_BYTES[c]}.{_BYTES[d]}"


def _ipv6(number: int) -> str:
    groups = ipaddress.IPv6Address(number)
    # nft does not read the dotted form of mapped addresses in all positions
    return f"::ffff:{number >> 16 & 0xFFFF:x}:{number & 0xFFFF:x}" if groups.ipv4_mapped else str(groups)


def _digest(text: str) -> str:
    return hashlib.blake2s(text.encode(), digest_size=12).hexdigest()
