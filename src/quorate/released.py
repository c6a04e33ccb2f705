"""Names that programs written for a released version import, and where they are today.

`./dev move` adds the rows. Importing an old name works, with a DeprecationWarning. The row of a module that
offered nothing to other programs may be deleted together with its target.
"""

from __future__ import annotations

import sys
import warnings
from collections.abc import Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import CodeType, ModuleType
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from importlib.abc import Loader
else:
    Loader = object  # importing it would cost every command 20 ms


def _moved(module: str, target: str, names: str) -> dict[str, str]:
    return {f"{module}:{name}": f"{target}:{name}" for name in names.split()}


MODULES: Final = {
    "quorate.api.access": "quorate.api.operations.access.index",
    "quorate.api.access_consent": "quorate.api.operations.access.consent",
    "quorate.api.access_groups": "quorate.api.operations.access.groups",
    "quorate.api.access_login": "quorate.api.operations.access.login",
    "quorate.api.access_realms": "quorate.api.operations.access.realms",
    "quorate.api.access_rules": "quorate.api.operations.access.rules",
    "quorate.api.access_tfa": "quorate.api.operations.access.tfa",
    "quorate.api.access_tokens": "quorate.api.operations.access.tokens",
    "quorate.api.access_users": "quorate.api.operations.access.users",
    "quorate.api.accesslog": "quorate.api.pveproxy.accesslog",
    "quorate.api.calls": "quorate.api.dispatch.calls",
    "quorate.api.changes": "quorate.api.pveproxy.changes",
    "quorate.api.channel": "quorate.api.http.channel",
    "quorate.api.clients": "quorate.api.pveproxy.clients",
    "quorate.api.cluster": "quorate.api.operations.cluster.cluster",
    "quorate.api.cluster_config": "quorate.api.operations.cluster.config",
    "quorate.api.cluster_options": "quorate.api.operations.cluster.options",
    "quorate.api.cluster_resources": "quorate.api.operations.cluster.resources",
    "quorate.api.cluster_tasks": "quorate.api.operations.cluster.tasks",
    "quorate.api.connections": "quorate.api.http.connections",
    "quorate.api.corosync_view": "quorate.api.operations.cluster.quorum_and_links",
    "quorate.api.events": "quorate.api.pveproxy.events",
    "quorate.api.executor": "quorate.api.pvedaemon.executor",
    "quorate.api.exposition": "quorate.api.http.exposition",
    "quorate.api.fingerprints": "quorate.node.fingerprints",
    "quorate.api.forward": "quorate.api.pveproxy.forward",
    "quorate.api.front": "quorate.api.pveproxy.app",
    "quorate.api.gate": "quorate.api.dispatch.gate",
    "quorate.api.jsonschema": "quorate.api.documents.jsonschema",
    "quorate.api.listener": "quorate.api.pveproxy.listener",
    "quorate.api.malformed": "quorate.api.http.malformed",
    "quorate.api.memberaddresses": "quorate.api.pveproxy.memberaddresses",
    "quorate.api.node_certificates": "quorate.api.operations.nodes.certificates",
    "quorate.api.node_config": "quorate.api.operations.nodes.config",
    "quorate.api.node_console": "quorate.api.operations.nodes.console",
    "quorate.api.node_guests": "quorate.api.operations.nodes.guests",
    "quorate.api.node_history": "quorate.api.operations.nodes.history",
    "quorate.api.node_journal": "quorate.api.operations.nodes.journal",
    "quorate.api.node_metrics": "quorate.api.operations.nodes.metrics",
    "quorate.api.node_names": "quorate.api.operations.nodes.names",
    "quorate.api.node_network": "quorate.api.operations.nodes.network",
    "quorate.api.node_network_changes": "quorate.api.operations.nodes.network_changes",
    "quorate.api.node_services": "quorate.api.operations.nodes.services",
    "quorate.api.node_status": "quorate.api.operations.nodes.status",
    "quorate.api.nodes": "quorate.api.operations.nodes.nodes",
    "quorate.api.openapi": "quorate.api.documents.openapi",
    "quorate.api.pages": "quorate.api.documents.pages",
    "quorate.api.pools": "quorate.api.operations.access.pools",
    "quorate.api.privileged": "quorate.api.pvedaemon.privileged",
    "quorate.api.protocol": "quorate.api.http.protocol",
    "quorate.api.proxyconfig": "quorate.api.pveproxy.proxyconfig",
    "quorate.api.reference": "quorate.api.documents.reference",
    "quorate.api.relay": "quorate.api.http.relay",
    "quorate.api.requestfigures": "quorate.api.pveproxy.request_metrics",
    "quorate.api.restarting": "quorate.supervisor.restarting",
    "quorate.api.results": "quorate.api.http.results",
    "quorate.api.root": "quorate.api.operations.root",
    "quorate.api.router": "quorate.api.dispatch.router",
    "quorate.api.server": "quorate.api.http.server",
    "quorate.api.service": "quorate.api.processes.service",
    "quorate.api.serving": "quorate.api.processes.serving",
    "quorate.api.sockets": "quorate.api.http.sockets",
    "quorate.api.supervision": "quorate.supervisor.supervision",
    "quorate.api.supervisor": "quorate.supervisor.supervisor",
    "quorate.api.tasks": "quorate.api.operations.nodes.tasks",
    "quorate.api.throttle": "quorate.api.pveproxy.throttle",
    "quorate.api.tls": "quorate.api.pveproxy.tls",
    "quorate.api.upkeep": "quorate.api.pvedaemon.upkeep",
    "quorate.api.webfiles": "quorate.api.pveproxy.webfiles",
    "quorate.api.websocket": "quorate.api.http.websocket",
    "quorate.backup.checkup": "quorate.doctor.checks.backup",
    "quorate.base.commands": "quorate.base.process.commands",
    "quorate.base.prober": "quorate.base.process.prober",
    "quorate.base.processname": "quorate.base.process.title",
    "quorate.base.unconfined": "quorate.base.process.unconfined",
    "quorate.cluster.commands": "quorate.base.process.commands",
    "quorate.cluster.host": "quorate.node.host",
    "quorate.cluster.locks": "quorate.node.locks",
    "quorate.cluster.undo": "quorate.base.undo",
    "quorate.clusterlog": "quorate.cfs.log",
    "quorate.database": "quorate.configdb",
    "quorate.database.backups": "quorate.configdb.backups",
    "quorate.database.dump": "quorate.configdb.dump",
    "quorate.database.files": "quorate.configdb.files",
    "quorate.database.guard": "quorate.configdb.usage_check",
    "quorate.database.schema": "quorate.configdb.schema",
    "quorate.datacenter": "quorate.config.datacenter",
    "quorate.doctor.ceph": "quorate.doctor.checks.ceph",
    "quorate.doctor.firewall": "quorate.doctor.checks.firewall",
    "quorate.doctor.look": "quorate.node.background_call",
    "quorate.doctor.lvm": "quorate.doctor.checks.lvm",
    "quorate.doctor.templates": "quorate.doctor.checks.templates",
    "quorate.doctor.troubles": "quorate.doctor.problems",
    "quorate.doctor.zfs": "quorate.doctor.checks.zfs",
    "quorate.durable": "quorate.base.durable",
    "quorate.formats": "quorate.schema.formats",
    "quorate.fuse.figures": "quorate.fuse.request_counter",
    "quorate.guests.actions": "quorate.guests.workflows.actions",
    "quorate.guests.bandwidth": "quorate.guests.core.bandwidth",
    "quorate.guests.bulk": "quorate.guests.workflows.bulk",
    "quorate.guests.cluster_actions": "quorate.guests.workflows.cluster_actions",
    "quorate.guests.cluster_defaults": "quorate.guests.core.config.cluster_defaults",
    "quorate.guests.config": "quorate.guests.core.config.sizing",
    "quorate.guests.config_comparison": "quorate.guests.core.config.comparison",
    "quorate.guests.config_store": "quorate.guests.core.config.store",
    "quorate.guests.container": "quorate.guests.workflows.container",
    "quorate.guests.deletion": "quorate.guests.core.volumes.deletion",
    "quorate.guests.free_ids": "quorate.guests.core.free_ids",
    "quorate.guests.guest": "quorate.guests.core.guest",
    "quorate.guests.ha_requests": "quorate.guests.core.ha_requests",
    "quorate.guests.hook_scripts": "quorate.guests.core.hook_scripts",
    "quorate.guests.lifecycle": "quorate.guests.core.lifecycle",
    "quorate.guests.local": "quorate.guests.core.local",
    "quorate.guests.lxc.activation": "quorate.guests.lxc.disks.activation",
    "quorate.guests.lxc.catalog": "quorate.guests.lxc.config.catalog",
    "quorate.guests.lxc.cgroups": "quorate.guests.lxc.run.cgroups",
    "quorate.guests.lxc.changes": "quorate.guests.lxc.config.changes",
    "quorate.guests.lxc.checkup": "quorate.doctor.checks.containers",
    "quorate.guests.lxc.cleanup": "quorate.guests.lxc.run.cleanup",
    "quorate.guests.lxc.compared_config": "quorate.guests.lxc.config.compared_config",
    "quorate.guests.lxc.confined": "quorate.guests.lxc.jail.confined",
    "quorate.guests.lxc.control": "quorate.guests.lxc.run.control",
    "quorate.guests.lxc.cpusets": "quorate.guests.lxc.run.cpusets",
    "quorate.guests.lxc.file_systems": "quorate.guests.lxc.disks.file_systems",
    "quorate.guests.lxc.file_transfer": "quorate.guests.lxc.run.file_transfer",
    "quorate.guests.lxc.freezing": "quorate.guests.lxc.run.freezing",
    "quorate.guests.lxc.hotplug": "quorate.guests.lxc.run.hotplug",
    "quorate.guests.lxc.idmap": "quorate.guests.lxc.config.idmap",
    "quorate.guests.lxc.launch": "quorate.guests.lxc.run.launch",
    "quorate.guests.lxc.limits": "quorate.guests.lxc.config.limits",
    "quorate.guests.lxc.live_mounts": "quorate.guests.lxc.run.live_mounts",
    "quorate.guests.lxc.live_network": "quorate.guests.lxc.run.live_network",
    "quorate.guests.lxc.loop_devices": "quorate.guests.lxc.disks.loop_devices",
    "quorate.guests.lxc.lxc_config": "quorate.guests.lxc.config.lxc_config",
    "quorate.guests.lxc.maintenance": "quorate.guests.lxc.disks.maintenance",
    "quorate.guests.lxc.mount_calls": "quorate.guests.lxc.jail.mount_calls",
    "quorate.guests.lxc.mount_sources": "quorate.guests.lxc.disks.mount_sources",
    "quorate.guests.lxc.mounts": "quorate.guests.lxc.disks.mounts",
    "quorate.guests.lxc.move_volume": "quorate.guests.lxc.disks.move_volume",
    "quorate.guests.lxc.namespaces": "quorate.guests.lxc.jail.namespaces",
    "quorate.guests.lxc.network": "quorate.guests.lxc.run.network",
    "quorate.guests.lxc.options": "quorate.guests.lxc.config.options",
    "quorate.guests.lxc.output_log": "quorate.guests.lxc.run.output_log",
    "quorate.guests.lxc.paths": "quorate.guests.lxc.run.paths",
    "quorate.guests.lxc.preparation": "quorate.guests.lxc.config.preparation",
    "quorate.guests.lxc.prerequisites": "quorate.guests.lxc.run.prerequisites",
    "quorate.guests.lxc.reconfigure": "quorate.guests.lxc.config.reconfigure",
    "quorate.guests.lxc.reports": "quorate.guests.lxc.run.reports",
    "quorate.guests.lxc.resize": "quorate.guests.lxc.disks.resize",
    "quorate.guests.lxc.runtime": "quorate.guests.lxc.run.runtime",
    "quorate.guests.lxc.sandbox": "quorate.guests.lxc.jail.sandbox",
    "quorate.guests.lxc.snapshots": "quorate.guests.lxc.disks.snapshots",
    "quorate.guests.lxc.stage": "quorate.guests.lxc.run.stage",
    "quorate.guests.lxc.tree_changes": "quorate.guests.lxc.disks.tree_changes",
    "quorate.guests.lxc.tree_copy": "quorate.guests.lxc.disks.tree_copy",
    "quorate.guests.lxc.tree_walk": "quorate.guests.lxc.jail.tree_walk",
    "quorate.guests.lxc.unit": "quorate.guests.lxc.run.unit",
    "quorate.guests.lxc.unpack": "quorate.guests.lxc.jail.unpack",
    "quorate.guests.lxc.volume_checkup": "quorate.doctor.checks.container_volumes",
    "quorate.guests.lxc.volumes": "quorate.guests.lxc.disks.volumes",
    "quorate.guests.managed": "quorate.guests.core.managed",
    "quorate.guests.migration.allocation": "quorate.guests.migration.vm.allocation",
    "quorate.guests.migration.blockers": "quorate.guests.migration.vm.blockers",
    "quorate.guests.migration.connections": "quorate.guests.migration.vm.connections",
    "quorate.guests.migration.edges": "quorate.guests.migration.sockets",
    "quorate.guests.migration.exports": "quorate.guests.migration.vm.exports",
    "quorate.guests.migration.hardware": "quorate.guests.migration.vm.hardware",
    "quorate.guests.migration.memory": "quorate.guests.migration.vm.memory",
    "quorate.guests.migration.move_disk": "quorate.guests.workflows.move_disk",
    "quorate.guests.migration.processors": "quorate.guests.migration.vm.processors",
    "quorate.guests.migration.replica_plan": "quorate.guests.migration.vm.replica_plan",
    "quorate.guests.migration.replica_source": "quorate.guests.migration.vm.replica_source",
    "quorate.guests.migration.replica_target": "quorate.guests.migration.vm.replica_target",
    "quorate.guests.migration.shared_copies": "quorate.guests.migration.vm.shared_copies",
    "quorate.guests.migration.situation": "quorate.guests.migration.vm.preconditions",
    "quorate.guests.migration.source": "quorate.guests.migration.vm.source",
    "quorate.guests.migration.target": "quorate.guests.migration.vm.target",
    "quorate.guests.migration.task": "quorate.guests.migration.vm.task",
    "quorate.guests.migration.tls": "quorate.guests.migration.vm.tls",
    "quorate.guests.migration.transfer": "quorate.guests.migration.vm.transfer",
    "quorate.guests.migration.trim": "quorate.guests.qemu.disks.trim",
    "quorate.guests.node_actions": "quorate.guests.workflows.node_actions",
    "quorate.guests.option_fields": "quorate.guests.core.config.option_fields",
    "quorate.guests.orphans": "quorate.doctor.checks.orphans",
    "quorate.guests.pending": "quorate.guests.core.config.pending",
    "quorate.guests.power": "quorate.guests.core.power",
    "quorate.guests.processes": "quorate.base.process.waiting",
    "quorate.guests.qemu.agent_channel": "quorate.guests.qemu.agent.channel",
    "quorate.guests.qemu.agent_protocol": "quorate.guests.qemu.agent.protocol",
    "quorate.guests.qemu.agent_sync": "quorate.guests.qemu.agent.handshake",
    "quorate.guests.qemu.announce": "quorate.guests.qemu.run.announce",
    "quorate.guests.qemu.audit": "quorate.guests.qemu.config.audit",
    "quorate.guests.qemu.balloon": "quorate.guests.qemu.run.balloon",
    "quorate.guests.qemu.block_jobs": "quorate.guests.qemu.disks.block_jobs",
    "quorate.guests.qemu.boot_order": "quorate.guests.qemu.config.boot_order",
    "quorate.guests.qemu.capabilities": "quorate.guests.qemu.host.capabilities",
    "quorate.guests.qemu.changes": "quorate.guests.qemu.config.changes",
    "quorate.guests.qemu.cloud_drive": "quorate.guests.qemu.cloudinit.cloud_drive",
    "quorate.guests.qemu.cloud_init": "quorate.guests.qemu.cloudinit.cloud_init",
    "quorate.guests.qemu.cloud_options": "quorate.guests.qemu.cloudinit.cloud_options",
    "quorate.guests.qemu.cloud_record": "quorate.guests.qemu.cloudinit.cloud_record",
    "quorate.guests.qemu.command": "quorate.guests.qemu.run.command",
    "quorate.guests.qemu.configuration": "quorate.guests.qemu.config.configuration",
    "quorate.guests.qemu.control": "quorate.guests.qemu.run.control",
    "quorate.guests.qemu.devices": "quorate.compat.qemu_devices",
    "quorate.guests.qemu.disc_image": "quorate.guests.qemu.cloudinit.disc_image",
    "quorate.guests.qemu.disk_import": "quorate.guests.qemu.disks.disk_import",
    "quorate.guests.qemu.disk_snapshots": "quorate.guests.qemu.disks.disk_snapshots",
    "quorate.guests.qemu.disk_view.checkup": "quorate.doctor.checks.disk_filters",
    "quorate.guests.qemu.drive_checks": "quorate.guests.qemu.config.drive_checks",
    "quorate.guests.qemu.drives": "quorate.guests.qemu.config.drives",
    "quorate.guests.qemu.events": "quorate.guests.qemu.run.events",
    "quorate.guests.qemu.exit_watch": "quorate.guests.qemu.run.exit_watch",
    "quorate.guests.qemu.features": "quorate.guests.qemu.config.features",
    "quorate.guests.qemu.firmware": "quorate.guests.qemu.disks.firmware",
    "quorate.guests.qemu.guest_agent": "quorate.guests.qemu.agent.guest_agent",
    "quorate.guests.qemu.hooks": "quorate.guests.qemu.run.hooks",
    "quorate.guests.qemu.host_cpu": "quorate.guests.qemu.host.cpus",
    "quorate.guests.qemu.host_resources": "quorate.guests.qemu.host.host_resources",
    "quorate.guests.qemu.hotplug.checkup": "quorate.doctor.checks.vm_devices",
    "quorate.guests.qemu.hugepages": "quorate.guests.qemu.host.hugepages",
    "quorate.guests.qemu.image_locks": "quorate.guests.qemu.disks.image_locks",
    "quorate.guests.qemu.installed": "quorate.guests.qemu.host.installed",
    "quorate.guests.qemu.kept_monitor": "quorate.guests.qemu.qmp.kept_monitor",
    "quorate.guests.qemu.kvm": "quorate.guests.qemu.host.kvm",
    "quorate.guests.qemu.launch": "quorate.guests.qemu.run.launch",
    "quorate.guests.qemu.layout_review": "quorate.doctor.checks.vm_layouts",
    "quorate.guests.qemu.live_copy": "quorate.guests.qemu.disks.live_copy",
    "quorate.guests.qemu.live_status": "quorate.guests.qemu.run.live_status",
    "quorate.guests.qemu.mirror_target": "quorate.guests.qemu.disks.mirror_target",
    "quorate.guests.qemu.monitor": "quorate.guests.qemu.qmp.monitor",
    "quorate.guests.qemu.monitor_protocol": "quorate.guests.qemu.qmp.monitor_protocol",
    "quorate.guests.qemu.monitors": "quorate.guests.qemu.qmp.monitors",
    "quorate.guests.qemu.node_checks": "quorate.guests.qemu.host.node_checks",
    "quorate.guests.qemu.node_support": "quorate.guests.qemu.host.node_support",
    "quorate.guests.qemu.passthrough.review": "quorate.doctor.checks.passthrough",
    "quorate.guests.qemu.paths": "quorate.guests.qemu.run.paths",
    "quorate.guests.qemu.preparation": "quorate.guests.qemu.config.preparation",
    "quorate.guests.qemu.reconfigure": "quorate.guests.qemu.config.reconfigure",
    "quorate.guests.qemu.release": "quorate.guests.qemu.run.release",
    "quorate.guests.qemu.required_packages": "quorate.guests.qemu.host.required_packages",
    "quorate.guests.qemu.resources": "quorate.guests.qemu.config.resources",
    "quorate.guests.qemu.review": "quorate.doctor.checks.vms",
    "quorate.guests.qemu.run_control": "quorate.guests.qemu.run.run_control",
    "quorate.guests.qemu.run_state": "quorate.guests.qemu.run.run_state",
    "quorate.guests.qemu.running": "quorate.guests.qemu.run.running",
    "quorate.guests.qemu.runtime": "quorate.guests.qemu.run.runtime",
    "quorate.guests.qemu.saved_state": "quorate.guests.qemu.state.saved_state",
    "quorate.guests.qemu.shared_memory": "quorate.guests.qemu.host.shared_memory",
    "quorate.guests.qemu.snapshots": "quorate.guests.qemu.state.snapshots",
    "quorate.guests.qemu.state_streams": "quorate.guests.qemu.state.streams",
    "quorate.guests.qemu.state_writers": "quorate.guests.qemu.state.writers",
    "quorate.guests.qemu.taps": "quorate.guests.qemu.run.taps",
    "quorate.guests.qemu.termination": "quorate.guests.qemu.run.termination",
    "quorate.guests.qemu.tpm": "quorate.guests.qemu.disks.tpm",
    "quorate.guests.qemu.tpm_export": "quorate.guests.qemu.disks.tpm_export",
    "quorate.guests.qemu.tpm_process": "quorate.guests.qemu.disks.tpm_process",
    "quorate.guests.qemu.unattended": "quorate.guests.qemu.run.unattended",
    "quorate.guests.qemu.validation": "quorate.guests.qemu.config.validation",
    "quorate.guests.qemu.volume_access": "quorate.guests.qemu.disks.volume_access",
    "quorate.guests.qemu.volumes": "quorate.guests.qemu.disks.volumes",
    "quorate.guests.qemu.whereabouts": "quorate.guests.qemu.run.running_guests",
    "quorate.guests.recovery": "quorate.guests.workflows.ha_recovery",
    "quorate.guests.recovery_notes": "quorate.guests.core.recovery_notes",
    "quorate.guests.references": "quorate.guests.core.references",
    "quorate.guests.registry": "quorate.guests.workflows.registry",
    "quorate.guests.replication.checkup": "quorate.doctor.checks.replication",
    "quorate.guests.replication.entries": "quorate.guests.core.replicas.entries",
    "quorate.guests.replication.errors": "quorate.guests.core.replicas.errors",
    "quorate.guests.replication.failover": "quorate.guests.core.replicas.failover",
    "quorate.guests.replication.jobs": "quorate.guests.core.replicas.jobs",
    "quorate.guests.replication.left_disks": "quorate.guests.core.replicas.left_disks",
    "quorate.guests.replication.left_snapshots": "quorate.guests.core.replicas.left_snapshots",
    "quorate.guests.replication.lock": "quorate.guests.core.replicas.lock",
    "quorate.guests.replication.lost_expiry": "quorate.guests.core.replicas.lost_expiry",
    "quorate.guests.replication.lost_writes": "quorate.guests.core.replicas.lost_writes",
    "quorate.guests.replication.marks": "quorate.guests.core.replicas.marks",
    "quorate.guests.replication.method": "quorate.guests.core.replicas.method",
    "quorate.guests.replication.plan": "quorate.guests.core.replicas.plan",
    "quorate.guests.replication.purge": "quorate.guests.workflows.replica_purge",
    "quorate.guests.replication.recent_losses": "quorate.guests.core.replicas.recent_losses",
    "quorate.guests.replication.replicas": "quorate.guests.core.replicas.records",
    "quorate.guests.replication.rescue": "quorate.guests.workflows.rescue",
    "quorate.guests.replication.risk": "quorate.guests.core.replicas.risk",
    "quorate.guests.replication.service": "quorate.guests.workflows.replication",
    "quorate.guests.replication.snapshots.guest_snapshots": "quorate.guests.core.replicas.snapshots.guest_snapshots",
    "quorate.guests.replication.snapshots.ledger": "quorate.guests.core.replicas.snapshots.ledger",
    "quorate.guests.replication.snapshots.local_volumes": "quorate.guests.core.replicas.snapshots.local_volumes",
    "quorate.guests.replication.snapshots.marker": "quorate.guests.core.replicas.snapshots.marker",
    "quorate.guests.replication.snapshots.model": "quorate.guests.core.replicas.snapshots.model",
    "quorate.guests.replication.snapshots.receiver": "quorate.guests.core.replicas.snapshots.receiver",
    "quorate.guests.replication.snapshots.target": "quorate.guests.core.replicas.snapshots.target",
    "quorate.guests.replication.starting": "quorate.guests.core.replicas.starting",
    "quorate.guests.replication.state": "quorate.guests.core.replicas.state",
    "quorate.guests.replication.volume_changes": "quorate.guests.core.replicas.volume_changes",
    "quorate.guests.replication.volumes": "quorate.guests.core.replicas.volumes",
    "quorate.guests.rescanning": "quorate.guests.core.volumes.rescanning",
    "quorate.guests.running_reports": "quorate.guests.core.running_reports",
    "quorate.guests.shown_config": "quorate.guests.core.config.api_view",
    "quorate.guests.sizes": "quorate.guests.core.config.sizes",
    "quorate.guests.snapshots": "quorate.guests.core.snapshots",
    "quorate.guests.ssh_keys": "quorate.guests.core.config.ssh_keys",
    "quorate.guests.startup": "quorate.guests.core.startup",
    "quorate.guests.storage_outages": "quorate.guests.workflows.storage_outages",
    "quorate.guests.stray_snapshots": "quorate.guests.core.volumes.stray_snapshots",
    "quorate.guests.usage": "quorate.guests.core.usage",
    "quorate.guests.virtual_machine": "quorate.guests.workflows.virtual_machine",
    "quorate.guests.volume_handover": "quorate.guests.core.volumes.handover",
    "quorate.guests.volume_references": "quorate.guests.core.volumes.references",
    "quorate.guests.volume_stream": "quorate.guests.core.volumes.stream",
    "quorate.guests.volume_use": "quorate.guests.core.volumes.in_use",
    "quorate.guests.watcher": "quorate.base.process.watcher",
    "quorate.ha.checkup": "quorate.doctor.checks.ha",
    "quorate.ha.diagnosis": "quorate.doctor.checks.ha_rules",
    "quorate.host": "quorate.node",
    "quorate.host.altnames": "quorate.node.altnames",
    "quorate.host.certificates": "quorate.node.certificates",
    "quorate.host.clock": "quorate.node.clock",
    "quorate.host.files": "quorate.node.files",
    "quorate.host.graph": "quorate.node.graph",
    "quorate.host.history": "quorate.node.history",
    "quorate.host.ifaceedit": "quorate.node.ifaceedit",
    "quorate.host.ifacefile": "quorate.node.ifacefile",
    "quorate.host.ifacerules": "quorate.node.ifacerules",
    "quorate.host.interfaces": "quorate.node.interfaces",
    "quorate.host.journal": "quorate.node.journal",
    "quorate.host.machine": "quorate.node.machine",
    "quorate.host.names": "quorate.node.names",
    "quorate.host.network": "quorate.node.network",
    "quorate.host.report": "quorate.node.report",
    "quorate.host.services": "quorate.node.services",
    "quorate.nodeconfig": "quorate.config.node",
    "quorate.pidfile": "quorate.base.pidfile",
    "quorate.pmxcfs.application": "quorate.pmxcfs.dfsm.application",
    "quorate.pmxcfs.backup": "quorate.pmxcfs.store.lost_entries",
    "quorate.pmxcfs.check": "quorate.pmxcfs.store.check",
    "quorate.pmxcfs.clinfo": "quorate.pmxcfs.status.clinfo",
    "quorate.pmxcfs.clusterlink": "quorate.pmxcfs.mount.cluster_submitter",
    "quorate.pmxcfs.clusterlog": "quorate.pmxcfs.status.clusterlog",
    "quorate.pmxcfs.counters": "quorate.pmxcfs.tree.counters",
    "quorate.pmxcfs.deadlines": "quorate.pmxcfs.dfsm.deadlines",
    "quorate.pmxcfs.effects": "quorate.pmxcfs.dfsm.effects",
    "quorate.pmxcfs.entry": "quorate.pmxcfs.tree.entry",
    "quorate.pmxcfs.figures": "quorate.pmxcfs.daemon.counters",
    "quorate.pmxcfs.files": "quorate.pmxcfs.mount.files",
    "quorate.pmxcfs.group": "quorate.pmxcfs.daemon.group",
    "quorate.pmxcfs.guard": "quorate.pmxcfs.tree.send_checks",
    "quorate.pmxcfs.guests": "quorate.pmxcfs.tree.vmlist",
    "quorate.pmxcfs.guestscan": "quorate.pmxcfs.status.guest_properties",
    "quorate.pmxcfs.invalidation": "quorate.pmxcfs.mount.invalidation",
    "quorate.pmxcfs.ipcconnection": "quorate.pmxcfs.ipc.connection",
    "quorate.pmxcfs.ipcops": "quorate.pmxcfs.ipc.operations",
    "quorate.pmxcfs.ipcserver": "quorate.pmxcfs.ipc.server",
    "quorate.pmxcfs.ipcsockets": "quorate.pmxcfs.ipc.sockets",
    "quorate.pmxcfs.kvstore": "quorate.pmxcfs.status.kvstore",
    "quorate.pmxcfs.librrd": "quorate.rrd.librrd",
    "quorate.pmxcfs.life": "quorate.pmxcfs.dfsm.member",
    "quorate.pmxcfs.load": "quorate.pmxcfs.tree.load",
    "quorate.pmxcfs.locks": "quorate.pmxcfs.tree.lock_timers",
    "quorate.pmxcfs.logentry": "quorate.pmxcfs.status.logentry",
    "quorate.pmxcfs.logring": "quorate.pmxcfs.status.logring",
    "quorate.pmxcfs.logs": "quorate.pmxcfs.base.logs",
    "quorate.pmxcfs.loop": "quorate.pmxcfs.base.loop",
    "quorate.pmxcfs.node": "quorate.pmxcfs.daemon.runtime",
    "quorate.pmxcfs.nodes": "quorate.pmxcfs.mount.inodes",
    "quorate.pmxcfs.paths": "quorate.pmxcfs.tree.paths",
    "quorate.pmxcfs.pending": "quorate.pmxcfs.mount.write_buffer",
    "quorate.pmxcfs.persistence": "quorate.pmxcfs.store.persistence",
    "quorate.pmxcfs.propagation": "quorate.pmxcfs.daemon.corosync_conf",
    "quorate.pmxcfs.propagator": "quorate.pmxcfs.daemon.corosync_conf_writer",
    "quorate.pmxcfs.queues": "quorate.pmxcfs.dfsm.queues",
    "quorate.pmxcfs.repair": "quorate.pmxcfs.store.repair",
    "quorate.pmxcfs.replication": "quorate.pmxcfs.dfsm.machine",
    "quorate.pmxcfs.requests": "quorate.pmxcfs.dfsm.requests",
    "quorate.pmxcfs.resolve": "quorate.pmxcfs.dcdb.resolve",
    "quorate.pmxcfs.restore": "quorate.pmxcfs.store.restore",
    "quorate.pmxcfs.rows": "quorate.pmxcfs.tree.rows",
    "quorate.pmxcfs.rrd": "quorate.rrd.layout",
    "quorate.pmxcfs.rrdcached": "quorate.rrd.rrdcached",
    "quorate.pmxcfs.rrdwriter": "quorate.rrd.writer",
    "quorate.pmxcfs.services": "quorate.pmxcfs.daemon.corosync_connections",
    "quorate.pmxcfs.startup": "quorate.pmxcfs.daemon.startup",
    "quorate.pmxcfs.storerecovery": "quorate.pmxcfs.store.recovery",
    "quorate.pmxcfs.submit": "quorate.pmxcfs.mount.submitter",
    "quorate.pmxcfs.sync": "quorate.pmxcfs.tree.takeover",
    "quorate.pmxcfs.synchronisation": "quorate.pmxcfs.dfsm.handlers",
    "quorate.pmxcfs.transitions": "quorate.pmxcfs.dfsm.transitions",
    "quorate.pmxcfs.verification": "quorate.pmxcfs.dfsm.verification",
    "quorate.pmxcfs.virtual": "quorate.pmxcfs.mount.virtual",
    "quorate.pmxcfs.watchdog": "quorate.pmxcfs.daemon.stall_guard",
    "quorate.pmxcfs.wire": "quorate.pmxcfs.base.wire",
    "quorate.pmxcfs.writers": "quorate.pmxcfs.mount.single_writers",
    "quorate.processname": "quorate.base.process.title",
    "quorate.replicated": "quorate.cfs.state",
    "quorate.reports": "quorate.base.findings",
    "quorate.rules": "quorate.schema.permissions",
    "quorate.settings": "quorate.base.settings",
    "quorate.statd.failures": "quorate.base.failures",
    "quorate.statd.figures": "quorate.node.usage",
    "quorate.statd.guestconf": "quorate.guests.core.config.sizing",
    "quorate.statd.guestfigures": "quorate.guests.core.usage",
    "quorate.statd.host": "quorate.node.usage_reader",
    "quorate.statd.monitors": "quorate.guests.qemu.qmp.monitors",
    "quorate.statd.prober": "quorate.base.process.prober",
    "quorate.statd.qmp": "quorate.guests.qemu.qmp.monitor_protocol",
    "quorate.statd.space": "quorate.storage.space",
    "quorate.statd.storages": "quorate.storage.usage",
    "quorate.storage.ceph_client": "quorate.storage.backends.ceph.client",
    "quorate.storage.ceph_keys": "quorate.storage.backends.ceph.keys",
    "quorate.storage.decompress": "quorate.storage.content.decompress",
    "quorate.storage.directory": "quorate.storage.backends.files.volume_files",
    "quorate.storage.download": "quorate.storage.content.download",
    "quorate.storage.drivers": "quorate.storage.backends",
    "quorate.storage.drivers.block": "quorate.storage.backends.block",
    "quorate.storage.drivers.btrfs": "quorate.storage.backends.btrfs.driver",
    "quorate.storage.drivers.btrfs_commands": "quorate.storage.backends.btrfs.commands",
    "quorate.storage.drivers.btrfs_streams": "quorate.storage.backends.btrfs.streams",
    "quorate.storage.drivers.btrfs_subvolumes": "quorate.storage.backends.btrfs.subvolumes",
    "quorate.storage.drivers.btrfs_volumes": "quorate.storage.backends.btrfs.volumes",
    "quorate.storage.drivers.cephfs": "quorate.storage.backends.ceph.cephfs",
    "quorate.storage.drivers.directory": "quorate.storage.backends.files.directory",
    "quorate.storage.drivers.iscsi": "quorate.storage.backends.iscsi.driver",
    "quorate.storage.drivers.iscsi_guests": "quorate.storage.backends.iscsi.guest_luns",
    "quorate.storage.drivers.iscsi_target": "quorate.storage.backends.iscsi.target",
    "quorate.storage.drivers.lvm": "quorate.storage.backends.lvm.thick",
    "quorate.storage.drivers.lvm_base": "quorate.storage.backends.lvm.base",
    "quorate.storage.drivers.lvm_group": "quorate.storage.backends.lvm.group",
    "quorate.storage.drivers.lvm_on_lun": "quorate.storage.backends.lvm.on_lun",
    "quorate.storage.drivers.lvm_scratch": "quorate.storage.backends.lvm.scratch",
    "quorate.storage.drivers.lvm_zeroing": "quorate.storage.backends.lvm.zeroing",
    "quorate.storage.drivers.lvmthin": "quorate.storage.backends.lvm.thin",
    "quorate.storage.drivers.lvmthin_map": "quorate.storage.backends.lvm.thin_map",
    "quorate.storage.drivers.rbd": "quorate.storage.backends.ceph.rbd",
    "quorate.storage.drivers.rbd_diff": "quorate.storage.backends.ceph.rbd_diff",
    "quorate.storage.drivers.rbd_kernel": "quorate.storage.backends.ceph.rbd_kernel",
    "quorate.storage.drivers.rbd_pool": "quorate.storage.backends.ceph.rbd_pool",
    "quorate.storage.drivers.rbd_process": "quorate.storage.backends.ceph.rbd_process",
    "quorate.storage.drivers.rbd_users": "quorate.storage.backends.ceph.rbd_users",
    "quorate.storage.drivers.sparse_view": "quorate.storage.backends.sparse_view",
    "quorate.storage.drivers.table": "quorate.storage.backends.table",
    "quorate.storage.drivers.zfs_datasets": "quorate.storage.backends.zfs.datasets",
    "quorate.storage.drivers.zfs_devices": "quorate.storage.backends.zfs.devices",
    "quorate.storage.drivers.zfs_increments": "quorate.storage.backends.zfs.increments",
    "quorate.storage.drivers.zfs_pool": "quorate.storage.backends.zfs.pool",
    "quorate.storage.drivers.zfs_rewinding": "quorate.storage.backends.zfs.rewinding",
    "quorate.storage.drivers.zfs_stream_header": "quorate.storage.backends.zfs.stream_header",
    "quorate.storage.drivers.zfs_streams": "quorate.storage.backends.zfs.streams",
    "quorate.storage.drivers.zfs_volumes": "quorate.storage.backends.zfs.volumes",
    "quorate.storage.drivers.zfspool": "quorate.storage.backends.zfs.driver",
    "quorate.storage.flushing": "quorate.storage.transfer.flushing",
    "quorate.storage.libnbd": "quorate.storage.transfer.libnbd",
    "quorate.storage.lvm_report": "quorate.storage.backends.lvm.report",
    "quorate.storage.mount_points": "quorate.storage.backends.files.mount_points",
    "quorate.storage.nbd": "quorate.storage.transfer.nbd",
    "quorate.storage.oci_registry": "quorate.storage.content.oci_registry",
    "quorate.storage.ova": "quorate.storage.content.ova",
    "quorate.storage.qemu_img": "quorate.storage.transfer.qemu_img",
    "quorate.storage.qemu_nbd": "quorate.storage.transfer.qemu_nbd",
    "quorate.storage.raw_streams": "quorate.storage.transfer.raw_streams",
    "quorate.storage.shares": "quorate.storage.backends.files.shares",
    "quorate.storage.sparse_stream": "quorate.storage.transfer.sparse_stream",
    "quorate.storage.streams": "quorate.storage.transfer.streams",
    "quorate.storage.template_build": "quorate.storage.content.template_build",
    "quorate.storage.template_index": "quorate.storage.content.template_index",
    "quorate.storage.thin_alerts": "quorate.storage.backends.lvm.thin_alerts",
    "quorate.storage.upload": "quorate.storage.content.upload",
    "quorate.storage.zero_filter": "quorate.storage.transfer.zero_filter",
}
"""Modules that are gone, and the module that has their names."""

NAMES: Final = {
    "quorate.cli.qm_main:POWER_COMMANDS": "quorate.cli.qm_command:POWER_COMMANDS",
    "quorate.firewall.environment:split_endpoint": "quorate.firewall.endpoints:split_endpoint",
    "quorate.firewall.ports:FirewallError": "quorate.firewall.errors:FirewallError",
    "quorate.firewall.ports:protect_port": "quorate.firewall.port_protection:protect_port",
    "quorate.firewall.temporary:SERVER_KEYS": "quorate.firewall.endpoints:SERVER_KEYS",
    "quorate.guests.config_store:LABELS": "quorate.guests.core.config.reader:LABELS",
    "quorate.guests.replication.snapshots.marker:recover_replica": "quorate.guests.core.replicas.recovery:recover_replica",
    "quorate.scheduler.kinds:Planner": "quorate.scheduler.planner:Planner",
    "quorate.scheduler.kinds:Spawner": "quorate.scheduler.planner:Spawner",
    "quorate.guests.power:GuestError": "quorate.guests.core.errors:GuestError",
    "quorate.guests.startup:is_true": "quorate.config.guest:is_true",
    "quorate.node.host:ClusterError": "quorate.node.errors:ClusterError",
    **_moved(
        "quorate.storage.drivers.zfs_streams", "quorate.storage.backends.zfs.increments", "receive_increment"
    ),
    **_moved("quorate.node.network", "quorate.node.netchange.trial", "apply"),
    "quorate.cli.qm_terminal:guest_command": "quorate.cli.qm_guest:guest_command",
    **_moved("quorate.guests.qemu.changes", "quorate.guests.qemu.config.validation", "check_values"),
    **_moved(
        "quorate.cfs",
        "quorate.cfs.client",
        "Cfs CfsError CfsUnavailableError Clock Guest HeldLock LOCK_ACQUIRE_SECONDS LOCK_HOLD_SECONDS"
        " LOCK_MESSAGE_SECONDS LOCK_RETRY_FACTOR LOCK_RETRY_MINIMUM LockError MAX_FILE_SIZE Member Members"
        " NoQuorumError OWNER_WRITE T file_lock_id",
    ),
    **_moved("quorate.pmxcfs.daemon", "quorate.pmxcfs.daemon.daemon", "EXIT_FAILURE READY UMASK run"),
    **_moved("quorate.pmxcfs.dcdb", "quorate.pmxcfs.dcdb.dcdb", "Dcdb GROUP PROTOCOL_VERSION"),
    "quorate.pmxcfs.mount:BLOCK": "quorate.pmxcfs.mount.attributes:BLOCK",
    "quorate.pmxcfs.mount:Mount": "quorate.pmxcfs.mount.mount:Mount",
    **_moved("quorate.pmxcfs.mount", "quorate.pmxcfs.mount.listings", "DOT DOTDOT FIRST_ENTRY FIRST_VIRTUAL"),
    **_moved(
        "quorate.pmxcfs.status",
        "quorate.pmxcfs.status.status",
        "GROUP MessageType PROTOCOL_VERSION Status TreeFacts",
    ),
    **_moved(
        "quorate.pmxcfs.store",
        "quorate.pmxcfs.store.sqlite",
        "BUSY_TIMEOUT CHECKPOINT_BYTES CHECKPOINT_FORCED_BYTES CLOSE_TIMEOUT Done MAX_WAITING Store",
    ),
    **_moved(
        "quorate.pmxcfs.tree", "quorate.pmxcfs.tree.tree", "MAX_ENTRIES MAX_FILE_SIZE MAX_TOTAL_SIZE Tree"
    ),
    "quorate.api.forward:Passer": "quorate.api.pveproxy.forward:RequestForwarder",
    "quorate.api.front:Front": "quorate.api.pveproxy.app:App",
    **_moved("quorate.api.front", "quorate.api.pveproxy.tokens", "MAX_TOKENS TOKEN_SECONDS"),
    "quorate.api.front:TOKEN_PATH": "quorate.api.http.internal:TOKEN_PATH",
    "quorate.api.operations:all_operations": "quorate.api.operations.all:all_operations",
    "quorate.api.operations:make_router": "quorate.api.operations.all:make_router",
    "quorate.cluster.joincheck:resolve_own_links": "quorate.cluster.own_links:resolve_own_links",
    "quorate.corosync.conf:REPEATABLE": "quorate.corosync.conf_data:REPEATABLE",
    "quorate.corosync.conf:write": "quorate.corosync.conf:to_text",
    "quorate.api.requestfigures:RequestFigures": "quorate.api.pveproxy.request_metrics:RequestMetrics",
    "quorate.datacenter:write": "quorate.config.datacenter:to_text",
    "quorate.fuse.figures:Figures": "quorate.fuse.request_counter:RequestCounts",
    "quorate.nodeconfig:write": "quorate.config.node:to_text",
    "quorate.pmxcfs.deadlines:GHOST_SECONDS": "quorate.pmxcfs.dfsm.deadlines:STALE_SECONDS",
    "quorate.pmxcfs.figures:GroupFigures": "quorate.pmxcfs.daemon.counters:GroupCounters",
    "quorate.pmxcfs.figures:TreeFigures": "quorate.pmxcfs.daemon.counters:TreeCounters",
    "quorate.pmxcfs.figures:figures_text": "quorate.pmxcfs.daemon.counters:to_text",
    **_moved("quorate.pmxcfs.files", "quorate.pmxcfs.mount.write_back", "MAX_AGE MAX_UNSENT"),
    "quorate.pmxcfs.files:EARLY_SECONDS": "quorate.pmxcfs.mount.files:PROVISIONAL_SECONDS",
    "quorate.pmxcfs.life:Life": "quorate.pmxcfs.dfsm.member:Member",
    "quorate.pmxcfs.node:Node": "quorate.pmxcfs.daemon.runtime:Daemon",
    "quorate.pmxcfs.nodes:MAX_NEGATIVE": "quorate.pmxcfs.mount.names:MAX_ABSENT",
    "quorate.pmxcfs.nodes:Node": "quorate.pmxcfs.mount.inodes:Inode",
    "quorate.pmxcfs.nodes:NodeTable": "quorate.pmxcfs.mount.inodes:InodeTable",
    "quorate.pmxcfs.paths:config_version": "quorate.corosync.conf:config_version",
    "quorate.replicated:FIGURES_SECONDS": "quorate.cfs.state:USAGE_SECONDS",
    "quorate.replicated:Figures": "quorate.cfs.state:Usage",
    "quorate.replicated:Replicated": "quorate.cfs.state:ClusterState",
    "quorate.replicated:replicated_of": "quorate.cfs.state:cluster_state_of",
    "quorate.statd.figures:NodeFigures": "quorate.node.usage:NodeUsage",
    "quorate.statd.figures:UNKNOWN": "quorate.rrd.layout:UNKNOWN",
    "quorate.statd.qmp:MonitorFigures": "quorate.guests.qemu.qmp.monitor_protocol:MonitorUsage",
    "quorate.tasks.steps:MAX_LINES": "quorate.tasks.printed_steps:MAX_LINES",
    "quorate.tasks.steps:steps_of": "quorate.tasks.printed_steps:steps_of",
    "quorate.tasks.store:LOCK_POLL_SECONDS": "quorate.base.lock:POLL_SECONDS",
}
"""Single names, ``MODULE:NAME``: renamed ones, and those of modules that are packages now."""

_EXTENDED: Final = frozenset(row.partition(":")[0] for row in NAMES) - MODULES.keys()
"""Modules that exist, and lack a released name."""


def install() -> None:
    """Make the old names importable; called once, when the package is loaded."""
    sys.meta_path.insert(0, _Finder())


def _find(module: str, name: str) -> Any:
    """The object that was ``name`` in ``module``; raises AttributeError."""
    target, _, new = NAMES.get(f"{module}:{name}", f"{MODULES.get(module, '')}:{name}").partition(":")
    # An old submodule is left to the import system: the new package may use its name for something else
    if not target or name.startswith("__") or f"{module}.{name}" in MODULES:
        raise AttributeError(f"module {module!r} has no attribute {name!r}")
    return getattr(import_module(target), new)


def _moved_out_of(module: str) -> list[str]:
    return [row.partition(":")[2] for row in NAMES if row.startswith(f"{module}:")]


class _Finder:
    """Finds modules of the tables; all others are left to the usual finders."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if fullname in MODULES:
            # Not every old module may pose as a package: `python -m` would look for its `__main__`.
            is_package = any(old.startswith(f"{fullname}.") for old in MODULES)
            return ModuleSpec(fullname, _OldModuleLoader(), is_package=is_package)
        if fullname not in _EXTENDED:
            return None
        spec = PathFinder.find_spec(fullname, path, target)
        if spec is not None and isinstance(spec.loader, SourceFileLoader):
            spec.loader = _ExtendingLoader(spec.loader.name, spec.loader.path)
        return spec


class _OldModule(ModuleType):
    """Stands for a module that is gone: what is read or replaced here is so in today's module."""

    def __getattr__(self, name: str) -> Any:
        if name == "__all__":  # for `import *`
            return [public for public in dir(self) if not public.startswith("_")]
        return _find(self.__name__, name)

    def __setattr__(self, name: str, value: Any) -> None:
        target = import_module(MODULES[self.__name__])
        if name.startswith("__") or isinstance(value, _OldModule):
            super().__setattr__(name, value)
        else:
            setattr(target, name, value)

    def __delattr__(self, name: str) -> None:
        delattr(import_module(MODULES[self.__name__]), name)

    def __dir__(self) -> list[str]:
        target = MODULES[self.__name__]
        return [*dir(import_module(target)), *_moved_out_of(self.__name__), *_moved_out_of(target)]


class _OldModuleLoader(Loader):
    def create_module(self, spec: ModuleSpec) -> ModuleType:
        target = MODULES[spec.name]
        warnings.warn(f"{spec.name} has moved to {target}", DeprecationWarning, stacklevel=2)
        return _OldModule(spec.name, import_module(target).__doc__)

    def exec_module(self, module: ModuleType) -> None:
        """Nothing: every name is looked up when it is used."""

    def get_code(self, fullname: str) -> CodeType:
        """Return the code for ``python -m OLD_NAME``, which runs the module under its new name."""
        source = f"import runpy; runpy.run_module({MODULES[fullname]!r}, run_name='__main__', alter_sys=True)"
        return compile(source, fullname, "exec")


class _ExtendingLoader(SourceFileLoader):
    """Loads a module, and lets it answer for the names that it had."""

    def exec_module(self, module: ModuleType) -> None:
        def find(name: str) -> Any:
            if name == "__all__":
                return [key for key in vars(module) if key[0] != "_"] + _moved_out_of(module.__name__)
            found = _find(module.__name__, name)
            new = NAMES[f"{module.__name__}:{name}"]
            warnings.warn(
                f"{module.__name__}.{name} has moved to {new.replace(':', '.')}",
                DeprecationWarning,
                stacklevel=2,
            )
            return found

        super().exec_module(module)
        module.__dict__["__getattr__"] = find
