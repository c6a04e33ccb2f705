"""What each node's ``pve-sites`` publishes. Times are those of this site's clock. Raises CfsError."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import field
from typing import Any, Final

from quorate.base.dataclass import dataclass
from quorate.cfs.client import Cfs
from quorate.cfs.packed import pack, unpack
from quorate.config.maintenance.fields import from_values, to_values

KEY: Final = "kv/sites"
FRESH_SECONDS: Final = 30.0
"""An older status is that of a dead node or daemon."""
_PART_SIZE: Final = 50
"""Guests in one status value, which has at most 32 KiB."""
_BY_GUEST: Final = ("cleared", "sent", "peers", "standbys", "confirmed")


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeStatus:
    """The values by guest have the ID of its link as their key."""

    time: float = 0.0
    error: str = ""
    """Why the node's end of the link does not work at all."""
    is_listening: bool = False
    connections: dict[str, Any] = field(default_factory=dict)
    """By the site's name: ``connected``, ``error``, and the bytes ``sent`` and ``received``."""
    contacts: dict[str, Any] = field(default_factory=dict)
    """By the site's name: the ``time`` of the last exchange, and the ``error`` since then."""
    busy: list[str] = field(default_factory=list)
    """The sites to which the node is sending data."""
    cleared: dict[str, Any] = field(default_factory=dict)
    """The name of each clearance."""
    sent: dict[str, Any] = field(default_factory=dict)
    """An owner's runs: the ``state`` that was last sent, the ``time`` at which the guest last had it, the
    ``error`` of the last run, and ``running``, when the present one began."""
    peers: dict[str, Any] = field(default_factory=dict)
    """The other site's last response about a guest; see `quorate.sites.messages.PeerView`."""
    standbys: dict[str, Any] = field(default_factory=dict)
    """The ``state`` and ``time`` of a standby's disks, a ``problem`` with them, and start ``blockers``."""
    confirmed: dict[str, Any] = field(default_factory=dict)
    """A state, and the last time at which the other site's guest still had it."""
    extra: dict[str, Any] = field(default_factory=dict)


_decoded: Final[dict[str, tuple[bytes, NodeStatus]]] = {}
"""By node: its last first value, which has the time and is published after the further parts."""


def publish(cfs: Cfs, status: NodeStatus) -> None:
    values = to_values(status)
    by_guest = {name: values.pop(name) for name in _BY_GUEST}
    links = sorted({link for entries in by_guest.values() for link in entries})
    parts = [
        {
            name: {link: entries[link] for link in links[start : start + _PART_SIZE] if link in entries}
            for name, entries in by_guest.items()
        }
        for start in range(0, len(links) or 1, _PART_SIZE)
    ]
    further = [(f"{KEY}-{number}", pack(part)) for number, part in enumerate(parts[1:], 1)]
    cfs.status_set_many([*further, (KEY, pack({**values, **parts[0], "parts": len(parts)}))])


def withdraw(cfs: Cfs) -> None:
    cfs.status_set(KEY, b"")


def read_statuses(cfs: Cfs, now: float) -> dict[str, NodeStatus]:
    """Return the fresh ones by node. They are shared, so the caller must not change them."""
    found = {}
    for node, value in cfs.status_of_all(KEY).items():
        with suppress(ValueError, LookupError):
            if node not in _decoded or _decoded[node][0] != value:
                _decoded[node] = value, _decode(cfs, node, value)
            if abs(now - (status := _decoded[node][1]).time) < FRESH_SECONDS:
                found[node] = status
    return found


def copy_time(statuses: Mapping[str, NodeStatus], node: str, link_id: str) -> float | None:
    """Return when the other site's guest last had the data of the standby on ``node``; None if unknown."""
    standby = statuses[node].standbys.get(link_id) if node in statuses else None
    if not standby or not standby.get("state"):
        return None
    confirmations = (status.confirmed.get(link_id, ("", 0)) for status in statuses.values())
    return float(
        max([standby["time"], *(time for state, time in confirmations if state == standby["state"])])
    )


def _decode(cfs: Cfs, node: str, first: bytes) -> NodeStatus:
    values = unpack(first)
    for number in range(1, values.pop("parts")):
        for name, entries in unpack(cfs.status_get(f"{KEY}-{number}", node) or b"").items():
            values[name].update(entries)
    return from_values(NodeStatus, values)
