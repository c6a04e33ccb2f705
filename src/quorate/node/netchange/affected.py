"""Finds the interfaces that a change of ``/etc/network/interfaces`` affects. Pure."""

from __future__ import annotations

from typing import Final

from quorate.node.net.ifacefile import is_automatic, parse
from quorate.node.net.ifacerules import ports
from quorate.node.net.interfaces import Interface, parse_interfaces

_LAYERS: Final = ("eth", "unknown", "bond", "vlan", "bridge", "alias")
"""The usual order in which interfaces are stacked."""


def affected(before: str, after: str) -> set[str]:
    """Return the interfaces whose settings differ, and all that are built on them. Comments are ignored."""
    old, new = _settings(before), _settings(after)
    found = {name for name in {*old, *new} if old.get(name) != new.get(name)}
    found |= (automatic(after) - automatic(before)) & set(new)
    interfaces = [*parse_interfaces(before), *parse_interfaces(after)]
    while more := {str(each["iface"]) for each in interfaces if found & set(parts(each))} - found:
        found |= more
    return found


def in_order(text: str, names: set[str]) -> list[Interface]:
    """Return the configured interfaces among ``names``, in dependency order."""
    waiting = [each for each in parse_interfaces(text) if each["iface"] in names]
    waiting.sort(key=lambda each: _LAYERS.index(str(each["type"])) if each["type"] in _LAYERS else 0)
    found = []
    while waiting:
        left = {each["iface"] for each in waiting}
        found.append(next((each for each in waiting if left.isdisjoint(parts(each))), waiting[0]))
        waiting.remove(found[-1])
    return found


def parts(interface: Interface) -> list[str]:
    """Return the interfaces that this one is built on."""
    name = str(interface["iface"])
    found = [*ports(interface), *str(interface.get("slaves", "")).split()]
    found += str(interface.get("vlan-raw-device", "")).split()
    if ":" in name or "." in name:
        found.append(name.rpartition(":" if ":" in name else ".")[0])
    return [part for part in found if part != "none"]


def automatic(text: str) -> set[str]:
    """Return the interfaces that are brought up at boot."""
    return {name for stanza in parse(text) if is_automatic(stanza) for name in stanza.words[1:]}


def _settings(text: str) -> dict[str, list[list[str]]]:
    found: dict[str, list[list[str]]] = {}
    for stanza in parse(text):
        if stanza.iface is not None:
            found.setdefault(stanza.iface, []).extend(line.words for line in stanza.lines if line.text)
    return found
