"""Evaluate the preflight checks for a join, before anything is changed. Pure."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import field
from typing import Final

from quorate.base import findings
from quorate.base.dataclass import dataclass
from quorate.base.findings import Report

LATENCY_SECONDS: Final = 0.005
"""Corosync's limit between nodes."""
JITTER_SECONDS: Final = 0.002
CLOCK_SECONDS: Final = 3.0
"""Tolerated clock skew; the peer's time has one-second resolution."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Link:
    """Probe results for a link to a member. Times are in seconds; None means not tested.

    ``port``: UDP port; ``large``: whether MTU-sized packets get through; ``arrives``: whether the member's
    packets reach the port and the replies return.
    """

    number: int
    own: str
    member: str
    port: int
    latency: float | None = None
    jitter: float | None = None
    lost: int = 0
    large: bool | None = None
    arrives: bool | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Facts:
    """``closed``: TCP ports of the member that do not answer; ``strangers``: who sends to this node's ports
    of Corosync before it is in any cluster; ``same_key``: those of them whose cluster has this node's key;
    ``clock_offset``: seconds by which the member's clock is ahead; ``used``: what the cluster would refuse,
    e.g. "address 10.0.0.4 is that of n2"; ``options``: the links for `pvecm add`, if some are missing
    (``incomplete``) or their addresses are mixed up.
    """

    member: str
    closed: Sequence[int] = ()
    links: Sequence[Link] = ()
    clock_offset: float | None = None
    versions: Mapping[str, str] = field(default_factory=dict)
    strangers: Sequence[str] = ()
    same_key: Sequence[str] = ()
    taken: Sequence[int] = ()
    used: Sequence[str] = ()
    options: str = ""
    incomplete: bool = False


def judge(facts: Facts) -> list[Report]:
    """Return errors for what would fail the join, and warnings for what would cause problems later."""
    found = []
    for port in facts.closed:
        text = f"{facts.member} does not answer on TCP port {port}, which migrations and consoles need"
        found.append(findings.warning("TCP_CLOSED", text))
    for port in facts.taken:
        text = f"UDP port {port} is in use on this node, Corosync needs it: see 'ss -ulpn sport = {port}'"
        found.append(findings.error("PORT_TAKEN", text))
    # Corosync works with one link, and the others may come back
    reached = any(link.arrives for link in facts.links)
    for link in facts.links:
        found += _judge_link(facts.member, link, findings.warning if reached else findings.error)
    if facts.clock_offset is not None and abs(facts.clock_offset) > CLOCK_SECONDS:
        apart = f"{abs(facts.clock_offset):.0f} s {'behind' if facts.clock_offset > 0 else 'ahead of'}"
        text = f"this node's clock is {apart} that of {facts.member}: run 'timedatectl set-ntp true' on both"
        found.append(findings.warning("CLOCKS", text))
    majors = {match[0] for version in facts.versions.values() if (match := re.match(r"\d+", version))}
    if len(majors) > 1:
        listed = ", ".join(f"{name} {version}" for name, version in sorted(facts.versions.items()))
        found.append(findings.warning("VERSIONS", f"the nodes have different major versions: {listed}"))
    for text in facts.used:
        found.append(findings.error("NAME_OR_ADDRESS_USED", text))
    if facts.options and facts.incomplete:
        text = f"the cluster has more links, each needs an address of this node: give '{facts.options}'"
        found.append(findings.error("LINK_MISSING", text))
    elif facts.options:
        text = f"the addresses belong to other links of the cluster: give '{facts.options}'"
        found.append(findings.error("LINKS_MIXED_UP", text))
    for address in facts.same_key:
        text = (
            f"{address} is in a cluster that has this node's Corosync key: one was copied from the other, as"
            " with a disk. Remove /etc/corosync/authkey on this node, so that it gets a key of its own"
        )
        found.append(findings.error("SAME_KEY", text))
    for address in facts.strangers:
        text = (
            f"{address} sends packets of Corosync to this node: another cluster still lists this address."
            " Remove the old entry there with 'pvecm delnode'"
        )
        found.append(findings.warning("OTHER_CLUSTER", text))
    return found


def _judge_link(member: str, link: Link, closed: Callable[[str, str], Report]) -> list[Report]:
    where = f"link{link.number}, {link.own} to {link.member} of {member}"
    found = []
    if link.arrives is False:
        text = (
            f"{where}: packets for UDP port {link.port} do not arrive. Are both addresses in one network, and"
            " is the port open in all firewalls between them?"
        )
        return [closed("UDP_CLOSED", text)]
    if link.latency is not None and link.latency > LATENCY_SECONDS:
        text = f"{where}: {link.latency * 1000:.1f} ms on average, Corosync needs less than 5 ms"
        found.append(findings.warning("LATENCY", text))
    if link.jitter is not None and link.jitter > JITTER_SECONDS:
        text = (
            f"{where}: round trips differ by {link.jitter * 1000:.1f} ms. Is other traffic on this network?"
        )
        found.append(findings.warning("JITTER", text))
    if link.lost and link.latency is not None:
        found.append(findings.warning("LOSS", f"{where}: {link.lost} % of the packets are lost"))
    if link.large is False and link.latency is not None:
        text = f"{where}: packets as large as the interface's MTU get lost. Set the same MTU on all nodes"
        found.append(findings.warning("MTU", text))
    return found
