"""Limits the tagged frames on a port of a bridge that is not VLAN-aware, which would pass all of them.

The filter is classic BPF in ``tc``: it needs no firewall, survives ``nft flush ruleset``, and disappears with
the device.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from quorate.node.host import Host

_PRIORITY: Final = "10"
"""Before the rate limit."""
_DIRECTIONS: Final = ("ingress", "egress")

# Opcodes of linux/bpf_common.h, fields of linux/filter.h, and verdicts of linux/pkt_cls.h
_LOAD, _AND, _IF_EQUAL, _IF_ABOVE, _IF_AT_LEAST, _RETURN = 0x20, 0x54, 0x15, 0x25, 0x35, 0x06
_TAG, _HAS_TAG = 0xFFFFF000 + 44, 0xFFFFF000 + 48
_CONTINUE, _DROP = 0xFFFFFFFF, 2
_VLAN_ID: Final = 0xFFF


def add_tag_filter(host: Host, name: str, vlans: Iterable[tuple[int, int]]) -> None:
    """Pass only untagged frames and those of these ranges, in both directions. Raises CommandError."""
    ensure_qdisc(host, name)
    code = _bytecode(vlans)
    for direction in _DIRECTIONS:
        host.run([*_filter("add", name, direction), "bpf", "direct-action", "bytecode", code])


def remove_tag_filter(host: Host, name: str) -> None:
    for direction in _DIRECTIONS:
        host.run(_filter("del", name, direction), check=False)  # fails if there is none


def ensure_qdisc(host: Host, name: str) -> None:
    """Give the device a place for filters. Adding one fails afterwards if that was impossible."""
    host.run(["tc", "qdisc", "add", "dev", name, "clsact"], check=False)  # fails if there is one


def _filter(verb: str, name: str, direction: str) -> list[str]:
    return ["tc", "filter", verb, "dev", name, direction, "prio", _PRIORITY]


def _bytecode(vlans: Iterable[tuple[int, int]]) -> str:
    """The kernel has moved a frame's outer tag into its metadata before the filter runs."""
    accept = (_RETURN, 0, 0, _CONTINUE)
    program = [(_LOAD, 0, 0, _HAS_TAG), (_IF_EQUAL, 0, 1, 0), accept]
    program += [(_LOAD, 0, 0, _TAG), (_AND, 0, 0, _VLAN_ID)]
    for first, last in vlans:
        program += [(_IF_AT_LEAST, 0, 2, first), (_IF_ABOVE, 1, 0, last), accept]
    program.append((_RETURN, 0, 0, _DROP))
    return ",".join([str(len(program)), *(" ".join(map(str, each)) for each in program)])
