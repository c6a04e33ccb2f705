"""Waits until the nodes have applied a version of the configuration."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from quorate.base.waiting import wait_until
from quorate.cfs.products import Product
from quorate.cfs.sdn.store import SdnStore
from quorate.networks.errors import NetworkError
from quorate.networks.mixed_cluster import missing_vnets, unfit_nodes
from quorate.networks.reports import EVERY_VNET, read_reports
from quorate.node.host import Host
from quorate.node.net.vnet_ports import UNIT

APPLY_SECONDS: Final = 90.0
"""A busy node creates some hundred networks in this time."""
START_AFTER_SECONDS: Final = 3.0
"""After this time, a node's daemon may have been stopped rather than be busy."""
POLL_SECONDS: Final = 0.03


def await_nodes(
    host: Host, version: int, nodes: Iterable[str] | None = None, *, vnets: Collection[str] | None = None
) -> None:
    """Wait for the online nodes, and start their daemons if needed. Raises NetworkError, CfsError.

    ``vnets``: those whose errors count; by default all.
    """
    from quorate.cluster.parallel_ssh import ask_nodes

    expected = set(online_nodes(host)) if nodes is None else set(online_nodes(host)) & set(nodes)
    unfit = {node: reason for node, reason in unfit_nodes(host.cfs).items() if node in expected}
    expected -= unfit.keys()
    failures: dict[str, str] = {}

    def late() -> set[str]:
        reports = read_reports(host.cfs)
        return {n for n in expected - failures.keys() if n not in reports or reports[n].version < version}

    def start(names: Iterable[str]) -> None:
        for node, said in ask_nodes(host, names, f"systemctl start --no-block {UNIT}").items():
            if said.failure:
                failures[node] = f"cannot start {UNIT}: {said.failure}"

    reports = read_reports(host.cfs)
    if idle := [node for node in late() if node not in reports or reports[node].is_idle]:
        start(idle)
    if not wait_until(lambda: not late(), START_AFTER_SECONDS, POLL_SECONDS, host.clock):
        start(late())
        wait_until(lambda: not late() & set(online_nodes(host)), APPLY_SECONDS, POLL_SECONDS, host.clock)
    for node in late() & set(online_nodes(host)):
        failures[node] = f"no result within {APPLY_SECONDS:.0f} s: see 'journalctl -u pve-networks' there"
    lines = [f"node '{node}': {text}" for node, text in failures.items()]
    if unfit:
        lines += missing_vnets(SdnStore(host.cfs).running(), unfit, vnets).values()
    for node, report in read_reports(host.cfs).items():
        for vnet, text in report.errors.items() if node in expected and report.version >= version else ():
            if vnet == EVERY_VNET:
                lines.append(f"node '{node}': {text}")
            elif vnets is None or vnet in vnets:
                lines.append(f"node '{node}', VNet '{vnet}': {text}")
    if lines:
        raise NetworkError("\n".join(sorted(lines)))


def online_nodes(host: Host) -> list[str]:
    """List the online nodes, except those that run Proxmox VE. Raises CfsError."""
    members, products = host.cfs.members().nodes, host.cfs.member_products()
    online = [node for node, member in members.items() if member.online] if members else [host.node]
    return sorted(node for node in online if products.get(node) is not Product.PROXMOX)
