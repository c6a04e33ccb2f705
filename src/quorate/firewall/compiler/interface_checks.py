"""Finds rules and IP filters that cannot match, because of the interface that they name."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from quorate.config.fw.model import CLUSTER_FILE, Rule, RuleList, guest_file, host_file, shown
from quorate.config.fw.options import option
from quorate.firewall.compiler.guest_port import GuestPort
from quorate.firewall.compiler.ruleset import HOST
from quorate.firewall.editing import read_file
from quorate.firewall.plan import Finding, Plan
from quorate.firewall.state import State
from quorate.node.host import Host
from quorate.node.net.altnames import alternative_names


def check_host_rules(host: Host, plan: Plan, main_names: Mapping[str, str]) -> Iterator[Finding]:
    """These are warnings: a cluster-wide rule may be meant for other nodes, or for a tunnel that is down."""
    if HOST not in plan.tables:
        return
    for path, file in ((host_file(host.node), plan.host), (CLUSTER_FILE, plan.cluster)):
        for rule, name in _with_interface(file.rules):
            device = host.settings.at("/sys/class/net") / main_names.get(name, name)
            if not device.exists():
                yield _never_matches(path, rule, f"node '{host.node}' has no interface '{name}'")
            elif (device / "brport").exists() or (device / "bonding_slave").exists():
                master = (device / "master").resolve().name
                yield _never_matches(path, rule, f"'{name}' is a port of '{master}'; name that instead")


def check_guest_rules(plan: Plan, ports: Sequence[GuestPort]) -> Iterator[Finding]:
    """``ports``: all of the running guests, also those without ``firewall=1``."""
    nics = {(port.vmid, port.nic) for port in ports}
    for vmid, file in plan.guests.items():
        for rule, name in _with_interface(file.rules):
            if (vmid, name) not in nics:
                yield _never_matches(guest_file(vmid), rule, f"the guest has no NIC '{name}'")
        for name in file.ipsets:
            if name.startswith("ipfilter-") and (vmid, nic := name.removeprefix("ipfilter-")) not in nics:
                message = f"the IP set '{name}' filters nothing: the guest has no NIC '{nic}'"
                yield Finding(guest_file(vmid), message, is_error=False)


def rules_lost_to_bridge(host: Host, port: str, bridge: str) -> Iterator[Finding]:
    """Yield the rules that stop matching once ``port`` is in a bridge. Raises CfsError.

    Those that can block are errors, unless the firewall is off or the same rule exists for the bridge.
    """
    if not host.cfs.mounted() and not State(host.settings).boot_script.exists():
        return
    own, cluster = read_file(host, host_file(host.node))
    names = {port, *alternative_names().get(port, ())}
    is_enabled = bool(option(cluster, "enable") and option(own, "enable"))
    lists = [(CLUSTER_FILE, rules) for rules in (cluster.rules, *cluster.groups.values())]
    for path, rules in ((host_file(host.node), own.rules), *lists):
        present = {rule.text for rule, _ in _with_interface(rules)}
        for rule, name in _with_interface(rules):
            if name in names and Rule({**rule.fields, "iface": bridge}).text not in present:
                message = f"'{shown(rule.text)}' will no longer match: add the same rule for '{bridge}'"
                yield Finding(path, message, rule.line, is_enabled and rule.fields["action"] != "ACCEPT")


def _with_interface(rules: RuleList) -> list[tuple[Rule, str]]:
    return [(rule, rule.iface) for rule in rules.rules if rule.iface and rule.enable and not rule.errors]


def _never_matches(path: str, rule: Rule, cause: str) -> Finding:
    return Finding(path, f"the rule never matches: {cause}", rule.line, is_error=False)
