"""Jitter and loss of Corosync's links, which its own statistics lack: a few pings between the same
addresses."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from quorate.node.net.ping import Target, ping
from quorate.schema.formats import is_ip

PINGS: Final = 10
WAIT_SECONDS: Final = 0.3
"""A link on which an answer takes longer is of no use to Corosync."""


def measured(links: Iterable[dict[str, Any]]) -> list[dict[str, Any]]:
    """The links, each connected one with ``jitter`` in microseconds and ``lost``, the percentage of pings."""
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
        if found is not None and found.sent and found.times:  # nobody has to answer pings
            quality["lost"] = 100 * found.lost // found.sent
            if found.jitter is not None:
                quality["jitter"] = round(found.jitter * 1_000_000)
        result.append({**link, **quality})
    return result
