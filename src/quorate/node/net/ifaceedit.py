"""Edits an interface in ``/etc/network/interfaces``, changing only the affected lines. Pure.

A patch maps fields to values: a string sets the field, None removes it, and omitted fields are unchanged. The
fields are those of `interfaces`, with addresses as ``cidr`` and ``cidr6``. `ifacerules` validates the result.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Final

from quorate.config.lines import line_end
from quorate.node.net.ifacefile import ADDRESSES, Line, Stanza, is_automatic, parse, render
from quorate.node.net.interfaces import FIELDS, SUFFIXES, comment_of, prefix_length

Patch = Mapping[str, str | None]

OPTIONS: Final = {
    "bridge_ports": "bridge-ports",
    "bridge_stp": "bridge-stp",
    "bridge_fd": "bridge-fd",
    "bridge_vlan_aware": "bridge-vlan-aware",
    "bridge_vids": "bridge-vids",
    "slaves": "bond-slaves",
    "bond_miimon": "bond-miimon",
    "bond_mode": "bond-mode",
    "bond-primary": "bond-primary",
    "bond_xmit_hash_policy": "bond-xmit-hash-policy",
    "vlan-id": "vlan-id",
    "vlan-raw-device": "vlan-raw-device",
    "mtu": "mtu",
}
"""Maps each single-option field to its spelling in new lines, in the order used for a new interface."""
_FOLLOWING: Final = tuple(key for key in ADDRESSES if key not in ("address", "gateway"))
_INDENT: Final = "\t"


def defined(text: str) -> set[str]:
    """Return all interfaces that the file configures, including those with unsupported stanzas."""
    return {stanza.iface for stanza in parse(text) if stanza.iface is not None}


def left_alone(text: str) -> set[str]:
    """Return the interfaces that cannot be edited because their stanza format is unsupported."""
    return {s.iface for s in parse(text) if s.iface is not None and s.family is None}


def create(text: str, name: str, patch: Patch, *, automatic: bool) -> str:
    """Return the text with a new interface appended."""
    stanzas = parse(text)
    if stanzas:
        _end(stanzas[-1], -1)
        stanzas.append(_stanza("\n"))
    if automatic:
        stanzas.append(_stanza(f"auto {name}\n"))
    stanzas.append(_stanza(f"iface {name} inet manual\n"))
    return change(_render(text, stanzas), name, patch)


def change(text: str, name: str, patch: Patch, *, automatic: bool | None = None) -> str:
    """Return the text with the patch applied to the interface, which must have a stanza.

    ``automatic`` sets the interface's ``autostart``; None leaves it unchanged.
    """
    stanzas = parse(text)
    for field in OPTIONS:
        if field in patch:
            _set_option(stanzas, name, field, patch[field])
    for family, suffix in SUFFIXES.items():
        if f"cidr{suffix}" in patch:
            _set_address(stanzas, name, family, patch[f"cidr{suffix}"])
        if f"gateway{suffix}" in patch:
            own = _in_family(stanzas, name, family)
            _set_lines(own, ("gateway",), "gateway", patch[f"gateway{suffix}"], family)
        if f"comments{suffix}" in patch:
            own = [s for s in _of(stanzas, name) if (s.family or "inet") == family]
            _set_comments(own, patch[f"comments{suffix}"] or "")
    stanzas = [stanza for stanza in stanzas if stanza.lines]
    if automatic is not None:
        _set_automatic(stanzas, name, automatic)
    return _render(text, stanzas)


def remove(text: str, name: str) -> str:
    """Return the text with the interface removed."""
    stanzas = parse(text)
    _forget(stanzas, name, lambda stanza: is_automatic(stanza) or stanza.keyword.startswith("allow-"))
    was_last = bool(stanzas) and stanzas[-1].iface == name
    for stanza in stanzas:
        if stanza.iface == name:
            _drop(stanza)
    left = [stanza for stanza in stanzas if stanza.lines]
    if was_last and left and not left[-1].lines[-1].raw.strip():
        left[-1].lines.pop()  # the blank line before the removed stanza
    return _render(text, left)


# -- options --------------------------------------------------------------------------------------------


def _of(stanzas: list[Stanza], name: str) -> list[Stanza]:
    return [stanza for stanza in stanzas if stanza.iface == name and stanza.family is not None]


def _in_family(stanzas: list[Stanza], name: str, family: str) -> list[Stanza]:
    return [stanza for stanza in _of(stanzas, name) if stanza.family in (family, "")]


def _set_option(stanzas: list[Stanza], name: str, field: str, value: str | None) -> None:
    keys = tuple(key for key, known in FIELDS.items() if known == field)
    _set_lines(_of(stanzas, name), keys, OPTIONS[field], value)


def _set_lines(
    own: list[Stanza], keys: tuple[str, ...], spelling: str, value: str | None, family: str = ""
) -> None:
    """Set an option, or remove it if ``value`` is None. ``family`` restricts this to one address family.

    Replaces the last occurrence, which is the effective one, or else appends to the first stanza's options.
    """
    options = [(stanza, stanza.options_of(family) if family else stanza.options) for stanza in own]
    found = [(stanza, line) for stanza, lines in options for line in lines if line.key in keys]
    if value is None:
        for stanza, line in found:
            stanza.lines.remove(line)
    elif found:
        stanza, line = found[-1]
        if line.value.split() != value.split():
            _replace(stanza, line, _option(line.words[0], value, _indent(line)))
    elif own:
        _insert(own[0], _option(spelling, value, _indent_of(own[0])))


def _set_address(stanzas: list[Stanza], name: str, family: str, cidr: str | None) -> None:
    own = _in_family(stanzas, name, family)
    if cidr is None:
        for stanza in own:
            _take_address(stanzas, stanza, family)
        return
    if not own:
        own = [_new_family(stanzas, name, family)]
    holder = next((stanza for stanza in own if _address(stanza, family)), own[0])
    if holder.method not in ("static", ""):
        _set_method(holder, "static")
    before = _address(holder, family)
    if before is None:
        _insert(holder, _option("address", cidr, _indent_of(holder)), first=True)
    elif _cidr(holder, before, family) != cidr:
        _replace(holder, before, _option(before.words[0], cidr, _indent(before)))
        # Netmask, broadcast and network derive from the CIDR; the old values would be wrong.
        for line in [line for line in holder.options_of(family) if line.key in _FOLLOWING]:
            holder.lines.remove(line)


def _take_address(stanzas: list[Stanza], stanza: Stanza, family: str) -> None:
    """Remove the stanza's first address. An additional inet6 stanza that becomes empty is removed too."""
    line = _address(stanza, family)
    if line is None:
        return
    stanza.lines.remove(line)
    if _address(stanza, family) is not None:
        return  # other addresses remain
    for other in [other for other in stanza.options_of(family) if other.key in ADDRESSES]:
        stanza.lines.remove(other)
    others = [other for other in _of(stanzas, stanza.iface or "") if other is not stanza]
    if stanza.family == "inet6" and others and not stanza.options and not stanza.comments:
        before = stanzas[stanzas.index(stanza) - 1]
        # Keep the trailing blank line only if the preceding stanza has none.
        separated = not before.lines or not before.lines[-1].raw.strip()
        stanza.lines[:] = stanza.lines[stanza.end + separated :]
    elif stanza.method == "static":
        _set_method(stanza, "manual")


def _new_family(stanzas: list[Stanza], name: str, family: str) -> Stanza:
    """Insert a stanza for the interface's other family: IPv4 before its first, IPv6 after its last."""
    own = _of(stanzas, name)
    stanza = _stanza(f"iface {name} {family} static\n")
    if family == "inet6":
        last = own[-1]
        place = stanzas.index(last) + 1
        _end(last, -1)
        # Comments after a blank line belong to the next stanza, so keep them directly before it.
        stanza.lines += last.lines[last.end :]
        del last.lines[last.end :]
        last.lines.append(Line("\n"))
    else:
        place = stanzas.index(own[0])
        stanza.lines.append(Line("\n"))
    stanzas.insert(place, stanza)
    return stanza


def _address(stanza: Stanza, family: str) -> Line | None:
    """Return the line of the first (primary) address; ifupdown2 allows several."""
    return next((line for line in stanza.options_of(family) if line.key == "address"), None)


def _cidr(stanza: Stanza, line: Line, family: str) -> str:
    """Combine the address line and the netmask line into CIDR notation."""
    address, slash, mask = line.value.partition("/")
    if not slash:
        mask = next((other.value for other in stanza.options_of(family) if other.key == "netmask"), "")
    return f"{address}/{prefix_length(mask)}"


def _set_method(stanza: Stanza, method: str) -> None:
    """Replace the method in the stanza's header, preserving the rest of the line."""
    line = stanza.lines[0]
    pattern = rf"(iface\s+\S+\s+{stanza.family}\s+)\S+"
    raw, count = re.subn(pattern, rf"\g<1>{method}", line.raw, count=1)
    text = re.sub(pattern, rf"\g<1>{method}", line.text, count=1)
    # If a continuation prevents the match, rewrite the header as one line.
    stanza.lines[0] = Line(raw, text) if count else Line(f"{text}\n", text)


# -- comments and automatic start -----------------------------------------------------------------------


def _set_comments(own: list[Stanza], text: str) -> None:
    if not own:
        return
    wanted = [f"#{line}" for line in text.replace("\r", "").removesuffix("\n").split("\n")] if text else []
    # Some parsers treat a trailing backslash as a continuation even in comments.
    wanted = [f"{line} " if line.endswith("\\") else line for line in wanted]
    present = [f"#{comment_of(line)}" for stanza in own for line in stanza.comments]
    if wanted == present:
        return
    for stanza in own:
        for comment in stanza.comments:
            stanza.lines.remove(comment)
    _end(own[0], own[0].end - 1)
    lines = [Line(f"{line}\n", is_comment=True) for line in wanted]
    own[0].lines[own[0].end : own[0].end] = lines


def _set_automatic(stanzas: list[Stanza], name: str, automatic: bool) -> None:
    named = any(is_automatic(stanza) and name in stanza.words[1:] for stanza in stanzas)
    if automatic and not named:
        place = next(number for number, stanza in enumerate(stanzas) if stanza.iface == name)
        stanzas.insert(place, _stanza(f"auto {name}\n"))
    elif not automatic:
        _forget(stanzas, name, is_automatic)


def _forget(stanzas: list[Stanza], name: str, which: Callable[[Stanza], bool]) -> None:
    """Remove the name from the interface lists of the matching stanzas; drop lists that become empty."""
    for stanza in stanzas:
        if not which(stanza) or name not in stanza.words[1:]:
            continue
        line = stanza.lines[0]
        if set(stanza.words[1:]) == {name}:
            # A following comment must not become part of the preceding stanza.
            apart = len(stanza.lines) > 1 and stanza.lines[1].is_comment
            stanza.lines[:1] = [Line("\n")] if apart else []
            continue
        word = rf"(?<=\s){re.escape(name)}(?=\s|\\|$)"
        raw = re.sub(rf"[ \t]*{word}", "", line.raw)
        said = " ".join(word for word in line.words if word != name)
        again = parse(raw)
        intact = len(again) == 1 and len(again[0].lines) == 1 and again[0].words == said.split()
        stanza.lines[0] = Line(raw, said) if intact else Line(f"{said}\n", said)


# -- lines ----------------------------------------------------------------------------------------------


def _render(before: str, stanzas: list[Stanza]) -> str:
    """Render the stanzas, giving new lines the file's existing line ending."""
    if line_end(before) != "\r\n":
        return render(stanzas)
    known = {line.raw for stanza in parse(before) for line in stanza.lines}
    lines = (line.raw for stanza in stanzas for line in stanza.lines)
    return "".join(raw if raw in known else re.sub(r"\r?\n", "\r\n", raw) for raw in lines)


def _stanza(raw: str) -> Stanza:
    return Stanza([Line(raw, raw.strip())])


def _option(key: str, value: str, indent: str) -> Line:
    text = f"{key} {value}".strip()
    return Line(f"{indent}{text}\n", text)


def _indent(line: Line) -> str:
    return line.raw[: len(line.raw) - len(line.raw.lstrip(" \t"))]


def _indent_of(stanza: Stanza) -> str:
    options = stanza.options
    return _indent(options[-1]) if options else _INDENT


def _replace(stanza: Stanza, line: Line, new: Line) -> None:
    stanza.lines[stanza.lines.index(line)] = new


def _insert(stanza: Stanza, line: Line, *, first: bool = False) -> None:
    """Insert an option after the last one, so that comments stay at the end; with ``first``, at the top."""
    last = max((number for number, each in enumerate(stanza.lines) if each.text), default=0)
    place = 1 if first else last + 1
    _end(stanza, place - 1)
    stanza.lines.insert(place, line)


def _drop(stanza: Stanza) -> None:
    """Remove a stanza's lines, except trailing comments that do not belong to it."""
    rest = stanza.lines[stanza.end :]
    stanza.lines[:] = rest if any(line.is_comment for line in rest) else []


def _end(stanza: Stanza, number: int) -> None:
    """Terminate a line so that another can follow; the last line of a file may lack a newline."""
    stanza.lines[number] = stanza.lines[number].ended()
