"""Checks that the target cluster's firewall will filter a guest as the source's does. Raises CfsError."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from quorate.config.fw.firewall import parse_firewall
from quorate.config.fw.model import CLUSTER_FILE, FirewallFile, Level, guest_file
from quorate.config.fw.options import is_enabled, option
from quorate.config.guest import is_true
from quorate.firewall import files
from quorate.firewall.sdn_sets import sets_in
from quorate.node.host import Host
from quorate.schema.properties import properties
from quorate.sites.description import nics_of


def enforced_rules(host: Host, vmid: int, options: Mapping[str, str]) -> str:
    """Return the guest's firewall file if this cluster applies it to a NIC, else an empty string."""
    if not any(is_true(properties(nic, "").get("firewall")) for nic in nics_of(options).values()):
        return ""
    cluster, guest = _parse(host, text := files.read_text(host.cfs, guest_file(vmid)))
    return text if is_enabled(cluster, host.clock.now()) and option(guest, "enable") else ""


def blockers(host: Host, rules: str) -> Iterator[str]:
    """List why this cluster would not apply ``rules``, the source's `enforced_rules`."""
    if not rules:
        return
    cluster, guest = _parse(host, rules)
    if not is_enabled(cluster, host.clock.now()):
        yield "the cluster's firewall is off, so nothing would filter the guest: enable it first"
    for problem in guest.problems[:1]:
        yield (
            f"line {problem.line} of the guest's firewall file would not apply ({problem.cause}): create the"
            " aliases, IP sets and security groups that it uses, or change the line"
        )


def _parse(host: Host, rules: str) -> tuple[FirewallFile, FirewallFile]:
    text = files.current_text(host.cfs, CLUSTER_FILE)
    cluster = parse_firewall(text, Level.CLUSTER, sdn=sets_in(host.cfs, text, rules))
    return cluster, parse_firewall(rules, Level.GUEST, cluster)
