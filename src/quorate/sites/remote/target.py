"""The target cluster's half of ``remote-migrate``. The caller has authorized it; raises QuorateError."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final

from quorate.base.waiting import wait_until
from quorate.cfs.sites.store import read_sites
from quorate.config.sites.records import Site
from quorate.guests.core.config.store import taken
from quorate.guests.migration.disks import parse_map
from quorate.node.host import Host
from quorate.node.net.bridge_ports import BridgeError, bridge_mtu
from quorate.sites import pairing, takeover, takeover_plan
from quorate.sites.common_storage import common_storages
from quorate.sites.description import Description
from quorate.sites.errors import SiteError
from quorate.sites.remote import filtering
from quorate.sites.standby.creation import create_linked
from quorate.sites.standby.storage import choose_storage

REPORT_SECONDS: Final = 20.0
"""For the status of the nodes to show the copy that has just arrived."""


def blockers(
    host: Host, vmid: int, site: Site, description: Description, shared: Collection[str]
) -> Iterator[str]:
    """``shared``: the identities of the source's shared storages."""
    if (why := taken(host, vmid)) is not None:
        yield f"{why}: choose another VMID"
    for storage in {*common_storages(host, shared)} & {*parse_map(site.target_storage).values()}:
        yield f"both clusters use storage '{storage}', so each would take the other's disks for its own"
    for disk in description.disks.values():
        try:
            choose_storage(host, site, description.kind, disk)
        except SiteError:
            target = parse_map(site.target_storage).get(disk.storage)
            yield f"storage '{target}' does not exist on node '{host.node}', or cannot hold '{disk.key}'"
    for bridge in parse_map(site.target_bridge).values():
        try:
            bridge_mtu(host, bridge)
        except BridgeError as err:
            yield str(err)
    yield from filtering.blockers(host, description.firewall)


def accept(host: Host, vmid: int, site: Site, kind: str, key_digest: str) -> None:
    """Reserve the VMID on this node, and let the source connect."""
    # The copy of an interrupted migration was destroyed, but its pairing has not expired yet
    if (old := read_sites(host.cfs).get(site.name)) is not None and old.migration and not taken(host, vmid):
        pairing.remove(host, site.name)
    pairing.add_for_migration(host, site, digest=key_digest)
    try:
        create_linked(host, site, site.id, vmid, kind, None)
    except BaseException:
        pairing.remove(host, site.name)
        raise


def take(host: Host, vmid: int) -> None:
    request = takeover_plan.Request(vmids=[vmid], online=True, is_named=False)
    if not wait_until(
        lambda: not takeover_plan.plan(host, request).blockers, REPORT_SECONDS, 0.5, host.clock
    ):
        raise SiteError(
            " ".join(takeover_plan.plan(host, request).blockers) or "the copy is not ready: try again"
        )
    takeover.take_over(host, request)
