"""Acquires resources of the node for a VM's start, other than its volumes; `release` frees them."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from quorate.guests.qemu.hardware.context import NodeFacts
from quorate.node.host import Host

_PREPARE: Final[tuple[Callable[[Host, int, Mapping[str, str], NodeFacts], NodeFacts], ...]] = ()


def prepare_resources(host: Host, vmid: int, conf: Mapping[str, str], facts: NodeFacts) -> NodeFacts:
    """Acquire what the config needs before QEMU starts; return the facts with what was acquired.

    Hold the VM's lock. Raises GuestError; the caller then runs `release.release_node`.
    """
    for prepare in _PREPARE:
        facts = prepare(host, vmid, conf, facts)
    return facts
