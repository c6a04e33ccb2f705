"""Measures jitter and packet loss of Corosync's links with pings; Corosync's statistics lack both."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from quorate.node.net.ping import Target, ping
from quorate.schema.formats import is_ip

PINGS: Final = 10
WAIT_SECONDS: Final = 0.3
"""A link with a longer round-trip time is unusable for Corosync."""


def measured(links: Iterable[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the links, adding ``jitter`` (microseconds) and ``lost`` (percent) to those that reply."""
    links = list(links)
    targets = {
        number: Target(link["address"], link.get("local_address", ""))
        for number, link in enumerate(links)
        if link["connected"] and is_ip(link.get("address", ""))
    }
    answers = ping(targets.values(), count=PINGS, wait=WAIT_SECONDS)
    result = []
    for number, link in enumerate(links):
        found = answers.get(targets[number]) if number in targets else None
        quality: dict[str, int] = {}
        if found is not None and found.sent and found.times:  # a peer may ignore pings
            quality["lost"] = 100 * found.lost // found.sent
            if found.jitter is not None:
                quality["jitter"] = round(found.jitter * 1_000_000)
        result.append({**link, **quality})
    return result
