"""Finds out whether this site would filter a guest as its owner does. Functions raise CfsError."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from quorate.config.fw.firewall import parse_firewall
from quorate.config.fw.model import CLUSTER_FILE, Level
from quorate.config.fw.options import option
from quorate.firewall.editing import read_file
from quorate.firewall.unfiltered import CLUSTER_DISABLED, is_cluster_enabled
from quorate.node.host import Host

_ENTRY: Final = "its firewall ("
"""Begins the entry in `Link.dropped`."""


def is_filtered(host: Host, rules: str) -> bool:
    """Return whether the rules of a guest of this site are in effect."""
    return bool(rules and option(parse_firewall(rules, Level.GUEST), "enable")) and is_cluster_enabled(
        host.cfs
    )


def find_gap(host: Host, rules: str) -> list[str]:
    """Return an entry for `Link.dropped` if the other site's rules would not work here."""
    cluster = read_file(host, CLUSTER_FILE)[0]
    if not option(cluster, "enable"):
        return [f"{_ENTRY}{CLUSTER_DISABLED})"]
    problems = parse_firewall(rules, Level.GUEST, cluster).problems
    return [f"{_ENTRY}line {problem.line}: {problem.cause})" for problem in problems[:1]]


def recorded_gap(dropped: Iterable[str]) -> str:
    return next((entry for entry in dropped if entry.startswith(_ENTRY)), "")
