"""Rewrites ``/etc/network/interfaces`` so that an interface's addresses move to a new bridge on it. Pure."""

from __future__ import annotations

import re
from typing import Final

from quorate.node.net import ifaceedit
from quorate.node.net.ifacefile import Line, Stanza, is_automatic, parse, render

_LINK_OPTIONS: Final = re.compile(r"(bond|vlan|link|ethernet|hardware|offload|pause|ring|coalesce)_.*|slaves")
"""Options that configure the device itself and do not move to the bridge."""
_LINK_COMMANDS: Final = re.compile(r"\b(ethtool|mii-tool|ifenslave)\b")
_ADDRESS_COMMANDS: Final = re.compile(r"\b(ip6?tables|nft|route|sysctl|ip(\s+-\w+)*\s+(a|r|n)[a-z]*)\s")
_HOOKS: Final = ("pre_up", "up", "post_up", "pre_down", "down", "post_down")


def with_bridge(text: str, port: str, bridge: str, mac: str) -> str:
    """Return the new file. ``port`` has a stanza of a known form, and ``bridge`` has none.

    Addresses, DHCP, aliases, routes and name servers move. The bridge takes the port's MAC address, on which
    DHCP leases and hosting providers' filters depend.
    """
    stanzas = parse(text.replace("\r\n", "\n"))  # ifupdown does not read CRLF
    own = [stanza for stanza in stanzas if stanza.iface == port]
    added = [f"auto {bridge}\n"]
    for stanza in own:
        moved = [line for line in stanza.options if not _stays(line, port)]
        added.append(" ".join(["iface", bridge, *stanza.words[2:]]) + "\n")
        added += [f"\t{_renamed(line, port, bridge)}\n" for line in moved]
        if stanza is own[0]:
            has_mac = any(line.key == "hwaddress" for each in own for line in each.options)
            options = [f"bridge-ports {port}", "bridge-stp off", "bridge-fd 0"]
            added += [f"\t{option}\n" for option in (*options, *([] if has_mac else [f"hwaddress {mac}"]))]
        added.append("\n")
        stanza.lines[:] = [line for line in stanza.lines if line not in moved or line.key == "mtu"]
    for stanza in own:
        _make_manual(stanza, port, is_first=stanza is own[0])
    aliases = _take_aliases(stanzas, port, bridge)
    kept = render(stanzas).rstrip("\n")
    for name in aliases:
        kept = ifaceedit.remove(f"{kept}\n", name).rstrip("\n")
    return f"{kept}\n\n{''.join([*added, *aliases.values()]).rstrip()}\n"


def stale_commands(text: str, port: str) -> list[tuple[str, str]]:
    """Return interface and line of each hook that still expects ``port`` to have an address."""
    return [
        (stanza.iface, line.text)
        for stanza in parse(text)
        for line in stanza.options
        if stanza.iface
        and line.key in _HOOKS
        and not _stays(line, port)
        and re.search(_name_pattern(port), line.value)
    ]


def _stays(line: Line, port: str) -> bool:
    if line.key in _HOOKS:
        name = rf"""["']?({re.escape(port)}|\${{?IFACE)(?![\w.-])"""
        sets_port = re.search(rf"(\bip\s+l(ink)?\s+set\s+(dev\s+)?|/sys/class/net/){name}", line.value)
        return bool(
            _LINK_COMMANDS.search(line.value) or (sets_port and not _ADDRESS_COMMANDS.search(line.value))
        )
    return _LINK_OPTIONS.fullmatch(line.key) is not None


def _renamed(line: Line, port: str, bridge: str) -> str:
    """Replace the port with the bridge in a hook: routes and NAT rules must follow the address."""
    if line.key not in _HOOKS:
        return line.text
    return re.sub(_name_pattern(port), bridge, line.text)


def _name_pattern(port: str) -> str:
    """Match the name as a word, and in a sysctl's key, where a VLAN's dot is a slash."""
    in_key = re.escape(port.replace(".", "/"))
    return rf"(?<![\w.-]){re.escape(port)}(?![\w.-])|(?:(?<=\.conf\.)|(?<=\.neigh\.)){in_key}(?=\.[a-z])"


def _make_manual(stanza: Stanza, port: str, *, is_first: bool) -> None:
    if is_first or stanza.options:
        header = f"iface {port} {'inet6' if stanza.family == 'inet6' else 'inet'} manual"
        stanza.lines[0] = Line(f"{header}\n", header)
    else:
        del stanza.lines[0]


def _take_aliases(stanzas: list[Stanza], port: str, bridge: str) -> dict[str, str]:
    """Return the bridge's stanzas for the port's aliases, by the old names."""
    started = {name for stanza in stanzas if is_automatic(stanza) for name in stanza.words[1:]}
    found: dict[str, str] = {}
    for stanza in stanzas:
        if stanza.iface is None or not stanza.iface.startswith(f"{port}:"):
            continue
        name = bridge + stanza.iface.removeprefix(port)
        first = f"auto {name}\n" if stanza.iface in started else ""
        lines = [" ".join(["iface", name, *stanza.words[2:]])]
        lines += [f"\t{_renamed(line, port, bridge)}" for line in stanza.options]
        found[stanza.iface] = found.get(stanza.iface, first) + "\n".join(lines) + "\n\n"
    return found
