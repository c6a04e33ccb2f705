"""The daemon's counters as JSON, for the API's metrics. Pure; not in the original."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from quorate.fuse.request_counter import BOUNDS, RequestCounts


class GroupCounters(NamedTuple):
    """One process group of Corosync."""

    mode: str
    members: int
    sent: int
    """Application messages of this process since its start."""
    delivered: int
    """All messages that came, own ones included."""
    queued: int
    """Waiting for Corosync to take them."""


class TreeCounters(NamedTuple):
    """The file system's content."""

    entries: int
    bytes: int
    version: int
    broken: bool
    """Database writes are failing."""


def to_text(
    requests: Mapping[str, RequestCounts],
    *,
    in_flight: int,
    tree: TreeCounters,
    groups: Mapping[str, GroupCounters],
    ipc_clients: int,
    awaited_copies: Sequence[str] = (),
) -> bytes:
    """``bounds``: upper limits in seconds of ``buckets``, which has one more for what took longer."""
    return json.dumps(
        {
            "bounds": BOUNDS,
            "requests": {name: counted._asdict() for name, counted in requests.items()},
            "in_flight": in_flight,
            "tree": tree._asdict(),
            "groups": {name: group._asdict() for name, group in groups.items()},
            "ipc_clients": ipc_clients,
            "awaited_copies": awaited_copies,
        }
    ).encode()
