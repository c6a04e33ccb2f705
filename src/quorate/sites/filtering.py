"""Records in a standby's link that this site would not filter the guest as its owner does."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from quorate.node.host import Host
from quorate.sites.remote.filtering import blockers

_ENTRY: Final = "its firewall ("
"""Begins the entry in `Link.dropped`."""


def find_gap(host: Host, rules: str) -> list[str]:
    """Return an entry for `Link.dropped` if the other site's rules would not work here. Raises CfsError."""
    return [f"{_ENTRY}at the standby's site, {reason})" for reason in blockers(host, rules)][:1]


def recorded_gap(dropped: Iterable[str]) -> str:
    return next((entry for entry in dropped if entry.startswith(_ENTRY)), "")
