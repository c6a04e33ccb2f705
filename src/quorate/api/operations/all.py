"""The registry of API operations, with the path prefixes that each module serves.

A command loads only the modules that it needs: importing all of them takes longer than most calls.
"""

from __future__ import annotations

from collections.abc import Iterable
from importlib import import_module
from typing import Final

from quorate.api.dispatch.router import Router, parts_of
from quorate.api.operations.root import index_operations
from quorate.schema import Operation

_MODULES: Final = {
    "root": "version",
    "access.index": "access pools",
    "access.pool_limits": "cluster/pool-limits",
    "cluster.backup_info": "cluster/backup-info",
    "cluster.backup_jobs": "cluster/backup cluster/jobs",
    "nodes.guest.vzdump": "nodes/*/vzdump",
    "nodes.guest.restore_test": "nodes/*/vzdump",
    "nodes.storage.file_restore": "nodes/*/storage",
    "nodes.storage.capacity": "nodes/*/capacity",
    "nodes.storage.prune": "nodes/*/storage",
    "nodes.storage.recovery": "nodes/*/storage",
    "nodes.storage.repository": "nodes/*/storage",
    "access.realm_sync": "access cluster/jobs",
    "acme.accounts": "cluster/acme",
    "acme.plugins": "cluster/acme",
    "acme.certificate": "nodes/*/certificates",
    "sdn.zones": "cluster/sdn",
    "sdn.vnets": "cluster/sdn",
    "sdn.subnets": "cluster/sdn",
    "sdn.addresses": "cluster/sdn",
    "sdn.firewall": "cluster/sdn",
    "sdn.apply": "cluster/sdn",
    "sdn.node_status": "nodes/*/sdn",
    "cluster.bulk_actions": "cluster/bulk-action",
    "cluster.metric_servers": "cluster/metrics",
    "cluster.metrics_export": "cluster/metrics",
    "nodes.netstat": "nodes/*/netstat",
    "cluster.ceph": "cluster/ceph",
    "cluster.cluster": "cluster/status",
    "firewall.all": "cluster/firewall nodes/*/firewall nodes/*/lxc nodes/*/qemu",
    "sdn.networks": "cluster/networks",
    "sites.peers": "cluster/sites",
    "sites.guests": "cluster/sites",
    "sites.incoming": "cluster/sites",
    "sites.standbys": "nodes/*/sites",
    "cluster.next_id": "cluster/nextid",
    "cluster.config": "cluster/config",
    "history.routes": "cluster/history",
    "cluster.links": "cluster/links",
    "cluster.mappings": "cluster/mapping",
    "cluster.network_changes": "cluster/config nodes/*/renamed",
    "cluster.notifications": "cluster/notifications",
    "cluster.options": "cluster/options",
    "cluster.qdevice": "cluster/config",
    "cluster.replication": "cluster/replication",
    "cluster.resources": "cluster/resources",
    "cluster.tasks": "cluster/log cluster/tasks",
    "cluster.quorum_and_links": "cluster/quorum nodes/*/corosync",
    "cluster.expected_votes": "cluster/quorum",
    "nodes.qemu.disks": "nodes/*/qemu",
    "cluster.preflight": "cluster/config",
    "nodes.qemu.migration": "nodes/*/migrateall nodes/*/qemu",
    "cluster.node_cleanup": "cluster/config",
    "nodes.guest.addresses": "cluster/guest-addresses",
    "nodes.guest.interfaces": "nodes/*/lxc",
    "nodes.guest.status": "nodes/*/lxc nodes/*/qemu",
    "nodes.lxc.config": "nodes/*/lxc",
    "nodes.lxc.console": "nodes/*/lxc",
    "nodes.lxc.log": "nodes/*/lxc",
    "nodes.lxc.status": "nodes/*/lxc",
    "cluster.availability.ha": "cluster/ha",
    "cluster.availability.ha_fast_failover": "cluster/ha",
    "cluster.availability.ha_fencing": "cluster/ha",
    "cluster.availability.ha_preview": "cluster/ha",
    "cluster.availability.health": "cluster/health",
    "cluster.availability.protection": "cluster/ha cluster/protection",
    "cluster.availability.balance": "cluster/balance",
    "cluster.availability.shutdown": "cluster/shutdown",
    "cluster.availability.upgrade": "cluster/upgrade",
    "nodes.drain": "nodes/*/drain",
    "nodes.recover": "nodes/*/recover",
    "cluster.join_tokens": "cluster/config",
    "nodes.nodes": "nodes nodes/*/version",
    "nodes.apt": "nodes/*/apt",
    "nodes.capabilities": "nodes/*/capabilities",
    "nodes.storage.ceph": "nodes/*/ceph",
    "nodes.storage.ceph_osds": "nodes/*/ceph",
    "nodes.storage.ceph_pools": "nodes/*/ceph",
    "nodes.certificates": "nodes/*/certificates",
    "nodes.config": "nodes/*/config",
    "nodes.lxc.create": "nodes/*/lxc",
    "nodes.guest.bulk": "nodes/*/startall nodes/*/stopall nodes/*/suspendall",
    "nodes.console": "nodes/*/termproxy nodes/*/vncshell nodes/*/vncwebsocket",
    "nodes.storage.images": "nodes/*/images",
    "nodes.storage.container_templates": "nodes/*/aplinfo nodes/*/query-oci-repo-tags nodes/*/storage",
    "nodes.storage.disks": "nodes/*/disks",
    "nodes.storage.disks_storages": "nodes/*/disks",
    "nodes.doctor": "nodes/*/doctor",
    "nodes.hardware": "nodes/*/hardware",
    "nodes.history": "nodes/*/lxc nodes/*/qemu nodes/*/rrd nodes/*/rrddata nodes/*/storage",
    "nodes.journal": "nodes/*/journal nodes/*/journal-entries nodes/*/syslog",
    "nodes.metrics": "nodes/*/metrics",
    "nodes.names": "nodes/*/dns nodes/*/hosts nodes/*/time",
    "nodes.network": "nodes/*/network",
    "nodes.network_changes": "nodes/*/network",
    "nodes.network_trial": "nodes/*/management-bridge nodes/*/network-confirm",
    "nodes.guest.replication": "nodes/*/replication",
    "nodes.guest.lost_writes": "nodes/*/lost-writes",
    "nodes.storage.promotion": "nodes/*/promote",
    "nodes.guest.start_check": "nodes/*/start-check",
    "nodes.guest.unlock": "nodes/*/unlock-guest",
    "nodes.storage.scan": "nodes/*/scan",
    "nodes.services": "nodes/*/services",
    "nodes.status": "nodes/*/report nodes/*/status",
    "nodes.subscription": "nodes/*/subscription",
    "storage": "nodes/*/storage storage",
    "storage_changes": "storage",
    "nodes.storage.content": "nodes/*/storage",
    "nodes.storage.volumes": "nodes/*/storage",
    "nodes.storage.download": "nodes/*/query-url-metadata nodes/*/storage",
    "nodes.storage.identity": "nodes/*/storage",
    "nodes.storage.importing": "nodes/*/storage",
    "nodes.storage.upload": "nodes/*/storage",
    "nodes.tasks": "nodes/*/tasks",
    "nodes.wakeonlan": "nodes/*/wakeonlan",
    "nodes.lxc.clone": "nodes/*/lxc",
    "nodes.lxc.migration": "nodes/*/lxc",
    "nodes.lxc.snapshots": "nodes/*/lxc",
    "nodes.lxc.volumes": "nodes/*/lxc",
    "nodes.qemu.agent": "nodes/*/qemu",
    "nodes.qemu.clone": "nodes/*/qemu",
    "nodes.qemu.cloudinit": "nodes/*/qemu",
    "nodes.qemu.config": "nodes/*/qemu",
    "confinement": "cluster/confinement nodes/*/qemu",
    "nodes.qemu.console": "nodes/*/qemu",
    "nodes.qemu.create": "nodes/*/qemu",
    "nodes.qemu.power": "nodes/*/qemu",
    "nodes.qemu.snapshots": "nodes/*/qemu",
}
"""Module below `quorate.api.operations` -> the path prefixes of its operations, as `_place` returns them."""


def all_operations() -> list[Operation]:
    return _operations_of(_MODULES)


def make_router(path: str | None = None) -> Router:
    """Build a router for all operations, or at least for those at ``path``."""
    place = None if path is None else _place(path)
    modules = [name for name, places in _MODULES.items() if place in places.split()]
    return Router(_operations_of(modules or _MODULES))


def _operations_of(modules: Iterable[str]) -> list[Operation]:
    declared: list[Operation] = []
    for name in modules:
        declared += import_module(f"{__package__}.{name}").OPERATIONS
    return [*declared, *index_operations(declared)]


def _place(path: str) -> str:
    """Return a path's prefix: ``nodes/*/KIND``, ``cluster/KIND``, or its first component."""
    parts = parts_of(path)
    if parts[:1] == ["nodes"] and len(parts) > 1:
        return "/".join(("nodes", "*", *parts[2:3]))
    return "/".join(parts[: 2 if parts[:1] == ["cluster"] else 1])
