"""``pool-limits.json``: the limits of pools, beside ``user.cfg``, where Proxmox VE would drop them. Pure.

Unknown keys survive a change. Parsing raises ValueError.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from quorate.base.json_text import parse_json

FILE: Final = "pool-limits.json"
VERSION: Final = 1
MAX_LIMIT: Final = 1 << 40
"""In a resource's unit. The web UI's numbers hold it exactly."""


class Resource(NamedTuple):
    """A limit is a number of ``unit``; usage is counted in ``scale`` times as many, which are bytes."""

    unit: str = ""
    scale: int = 1


RESOURCES: Final = {
    "guests": Resource(),
    "cores": Resource(),
    "memory": Resource("MiB", 1 << 20),
    "disk": Resource("GiB", 1 << 30),
}

Limits = dict[str, dict[str, int]]
"""By pool and resource. Only pools that have a limit are in it."""


def parse_limits(content: bytes) -> Limits:
    pools = _parse(content)["pools"]
    known = {pool: {key: each[key] for key in RESOURCES if key in each} for pool, each in pools.items()}
    return {pool: limits for pool, limits in known.items() if limits}


def unknown_keys(content: bytes) -> list[tuple[str, str]]:
    """Return the pool and the key of each entry that has no effect in this version."""
    pools = _parse(content)["pools"]
    return [(pool, key) for pool, each in pools.items() for key in each if key not in RESOURCES]


def with_limits(content: bytes | None, pool: str, changes: Mapping[str, int | None] | None) -> bytes | None:
    """Set or (None) delete limits of a pool; without ``changes``, all of them. None is a missing file."""
    document: dict[str, Any] = {"version": VERSION, "pools": {}} if content is None else _parse(content)
    merged = {} if changes is None else {**document["pools"].get(pool, {}), **changes}
    document["pools"][pool] = {key: value for key, value in merged.items() if value is not None}
    document["pools"] = {name: each for name, each in document["pools"].items() if each}
    if document == {"version": VERSION, "pools": {}}:
        return None
    return json.dumps(document, indent=1, sort_keys=True).encode() + b"\n"


def lineage(*pools: str) -> list[str]:
    """Return the pools with all those above them, each before its parent. Empty names are skipped."""
    paths = (pool.split("/") for pool in pools if pool)
    return [*dict.fromkeys("/".join(path[:end]) for path in paths for end in range(len(path), 0, -1))]


def _parse(content: bytes) -> dict[str, Any]:
    document = parse_json(content)
    if not isinstance(document, dict) or not isinstance(document.get("pools"), dict):
        raise ValueError("expected a JSON object with 'pools'")
    if document.get("version") != VERSION:
        raise ValueError(
            f"it has the format version {document.get('version')}, and this node knows {VERSION}"
        )
    for pool, limits in document["pools"].items():
        if not isinstance(limits, dict):
            raise ValueError(f"the limits of pool '{pool}' are not a JSON object")
        for key in RESOURCES.keys() & limits.keys():
            if type(limits[key]) is not int or not 0 <= limits[key] <= MAX_LIMIT:
                raise ValueError(f"'{key}' of pool '{pool}' is not a whole number from 0 up")
    return document
