"""``/nodes/{node}/qemu/{vmid}/migrate``: migrates a VM, and reports blockers in advance (guests 10)."""

from __future__ import annotations

import contextlib
from typing import Final

from quorate.api.dispatch.caller import Caller
from quorate.api.operations.cluster.options import options_of
from quorate.api.operations.nodes.guest.bulk_access import on_all_guests
from quorate.api.operations.nodes.guest.common import host_of, refusing, reviewed
from quorate.api.operations.nodes.guest.migration_targets import ha_blockers, ha_previews, storage_map
from quorate.api.operations.nodes.guest.power import review_migration
from quorate.api.operations.nodes.guest.routes import UPID
from quorate.api.operations.nodes.parameters import NODE
from quorate.api.operations.nodes.qemu import root_consent
from quorate.api.operations.nodes.qemu.common import API
from quorate.api.operations.sites import migration as remote
from quorate.base.clock import Clock
from quorate.cfs.peers import proxmox_nodes
from quorate.guests.core.config.sizes import parse_size
from quorate.guests.core.errors import GuestError
from quorate.guests.core.guest import MigrationOptions
from quorate.guests.migration import disks
from quorate.guests.migration.addresses import TYPES
from quorate.guests.migration.disks import target_of
from quorate.guests.migration.evacuation import evacuate
from quorate.guests.migration.protocol import MigrationError
from quorate.guests.migration.sockets import failing
from quorate.guests.migration.vm.preconditions import Situation, check_target
from quorate.guests.migration.vm.task import known_proxmox_blockers
from quorate.guests.qemu.passthrough.mobility import (
    live_blockers,
    mapped_resources,
    offline_only_resources,
    unavailable_resources,
)
from quorate.guests.workflows import actions
from quorate.guests.workflows.cluster_actions import named_guests, without_standbys
from quorate.guests.workflows.node_actions import LocalMover
from quorate.ha.moves import MovePreview
from quorate.node.host import Host
from quorate.schema import (
    AnyValue,
    ApiError,
    Array,
    Boolean,
    Context,
    Integer,
    Object,
    Operation,
    Plan,
    String,
)
from quorate.schema.properties import properties
from quorate.storage.names import StorageError
from quorate.storage.storages import Storages
from quorate.tasks import start_worker, warn


def _preconditions(ctx: Context, node: str, vmid: str, target: str | None = None) -> dict[str, object]:
    host = host_of(ctx)
    with refusing():
        situation = Situation.of(host, int(vmid))
        with failing():
            members, proxmox = host.cfs.members().nodes, proxmox_nodes(host.cfs)
    others = [other for other in sorted(members) if other != ctx.node and target in (None, other)]
    previews = ha_previews(ctx, "qemu", vmid, others)
    lacking = {
        other: _lack(host, situation, other, previews.get(other), is_online=members[other].online)
        for other in others
    }
    dependent = sorted({sid for preview in previews.values() for sid in preview.comigrated})
    plan = situation.plan(with_local_disks=True)
    conf = situation.file.current.values
    mapped, offline_only = mapped_resources(conf), offline_only_resources(conf, situation.mappings)
    return {
        "running": int(situation.running),
        "allowed_nodes": [other for other, reasons in lacking.items() if not reasons],
        "not_allowed_nodes": {other: reasons for other, reasons in lacking.items() if reasons},
        "local_disks": [
            {
                "volid": disk.file,
                "cdrom": int(disk.cdrom),
                "size": _size(host, situation, disk),
                "is_unused": int(not disk.is_attached),
                **({"drivename": disk.keys[0]} if disk.keys else {}),
            }
            for disk in plan.local
        ],
        "local_resources": situation.resources,
        "mapped-resources": list(mapped),
        "mapped-resource-info": {
            key: {"name": name, "live-migration": int(key not in offline_only)}
            for key, (_, name) in mapped.items()
        },
        "has-dbus-vmstate": 1,
        "obstacles": [*plan.refused, *(live_blockers(conf, situation.mappings) if situation.running else ())],
        **({"dependent-ha-resources": dependent} if dependent else {}),
        **({"restart-nodes": restart} if (restart := sorted(proxmox & {*others})) else {}),
    }


def _size(host: Host, situation: Situation, disk: disks.Disk) -> int:
    """Return the size in the config, else the one on the storage, else 0."""
    for key in disk.keys:
        with contextlib.suppress(KeyError, ValueError):
            return parse_size(properties(situation.file.current.values[key], "file")["size"])
    try:
        return Storages(host).info(disk.file).size
    except StorageError:
        return 0


def _lack(
    host: Host, situation: Situation, node: str, preview: MovePreview | None, *, is_online: bool
) -> dict[str, object]:
    """Return the blockers for migrating the VM to a node; empty if there are none."""
    found: dict[str, object] = {} if is_online else {"offline": 1}
    if storages := situation.lacking(node, shared_only=True):
        found["unavailable_storages"] = storages
    if keys := unavailable_resources(situation.file.current.values, situation.mappings, node):
        found["unavailable-resources"] = keys
    if blocking := ha_blockers(preview, "qemu", situation.vmid):
        found["blocking-ha-resources"] = blocking
    if blockers := known_proxmox_blockers(host, situation.vmid, "qemu", node):
        found["blockers"] = blockers
    return found


def _migrate(
    ctx: Context,
    node: str,
    vmid: str,
    target: str,
    online: bool = False,
    force: bool = False,
    migration_type: str | None = None,
    migration_network: str | None = None,
    with_local_disks: bool = False,
    targetstorage: str | None = None,
    bwlimit: int | None = None,
    with_conntrack_state: bool = True,
    restart: bool = False,
    timeout: int | None = None,
) -> str:
    host = host_of(ctx)
    if target == ctx.node:
        raise _wrong({"target": "target is local node."})
    if restart and online:
        raise _wrong({"restart": "cannot be combined with 'online'."})
    if timeout is not None and not restart:
        raise _wrong({"timeout": "has no effect without 'restart'."})
    if restart and not Caller.of(ctx).may(f"/vms/{vmid}", "VM.PowerMgmt"):
        raise ApiError(403, f"Permission check failed (/vms/{vmid}, VM.PowerMgmt)")
    mapping = storage_map(ctx, "targetstorage", targetstorage)
    with refusing():
        check_target(host, target)
        situation = Situation.of(host, int(vmid))
    moved = {disk.storage for disk in situation.disks if disk.storage and not disk.shared}
    root_consent.require_for_storages(ctx, vmid, {target_of(name, mapping) for name in moved} - moved, target)
    caller = Caller.of(ctx)
    options = MigrationOptions(
        target=target,
        online=online,
        restart=restart,
        timeout=timeout,
        type=migration_type,
        network=migration_network,
        with_local_disks=with_local_disks,
        mapping=mapping,
        force=force,
        with_connections=with_conntrack_state,
        bwlimit=bwlimit,
        free=caller.may("/storage", "Datastore.Allocate") or caller.may("/", "Sys.Modify"),
    )
    with refusing():
        review_migration(ctx, "qemu", vmid, options, "targetstorage")
        if situation.running and not (online or restart):
            raise MigrationError("can't migrate running VM without --online")
        if online and not situation.running:
            host.out.error("VM isn't running. Doing offline migration instead.")
        return str(
            actions.migrate_task(host, int(vmid), target, online=online, options=options, user=ctx.user)
        )


def _migrate_all(
    ctx: Context,
    node: str,
    target: str,
    vms: list[str] | None = None,
    max_workers: int | None = None,
    with_local_disks: bool = False,
    maxworkers: int | None = None,
) -> str:
    if target == ctx.node:
        raise _wrong({"target": "target is local node."})
    with refusing():
        check_target(host_of(ctx), target)
    configured = options_of(ctx.settings).get("max_workers")
    workers = max_workers or maxworkers or (configured if isinstance(configured, int) else None)
    if workers is None:
        raise ApiError(500, "either 'max-workers' parameter or max_workers in datacenter.cfg must be set!")

    named = {int(vmid) for vmid in vms} if vms else None

    def describe() -> Plan:
        from quorate.api.operations.nodes.guest.plans.bulk import plan_evacuation

        return plan_evacuation(host_of(ctx), target, named, with_local_disks=with_local_disks)

    confirm = reviewed(ctx, describe)

    def work(_upid: object) -> None:
        confirm()
        guests = without_standbys(host := host_of(ctx), named_guests(host, [ctx.node], named))
        if not guests:
            print("no virtual guests matched, nothing to do..")
            return
        mover = LocalMover(host_of(ctx), ctx.user, target, with_local_disks=with_local_disks)
        stayed = evacuate(guests, mover, workers=workers, say=print, clock=Clock())
        print(f"{len(guests) - len(stayed)} moved, {len(stayed)} stay on this node")
        for each in stayed:
            warn(f"{each.guest.label} stays: {each.reason}")
        staying = {each.guest.vmid for each in stayed}
        if moved := ",".join(str(guest.vmid) for guest in guests if guest.vmid not in staying):
            options = (
                f"--vms {moved} --max-workers {workers}{' --with-local-disks' if with_local_disks else ''}"
            )
            print(f"to bring them back, run on node '{target}': pvenode migrateall {ctx.node} {options}")
        if stayed:  # a script may reboot the node next
            raise GuestError(f"still on this node: {', '.join(each.guest.label for each in stayed)}")

    return str(start_worker("migrateall", "", ctx.user, work, ctx.settings))


def _wrong(errors: dict[str, str]) -> ApiError:
    return ApiError(400, "Parameter verification failed.", errors)


# -- declarations ---------------------------------------------------------------------------------------


OPERATIONS: Final = [
    remote.declare(
        API,
        {
            "online": Boolean(description="Move a running VM with its memory.", optional=True),
            "bwlimit": Integer(description="KiB/s after compression; 0: no limit.", minimum=0, optional=True),
        },
    ),
    API.declare(
        "migrate_vm_precondition",
        "Where a virtual machine can be migrated to, and what prevents it.",
        _preconditions,
        {"target": String(description="Only look at this node.", format="pve-node", optional=True)},
        returns=Object(
            properties={
                "running": Integer(description="Whether it runs.", enum=(0, 1)),
                "allowed_nodes": Array(items=String(), description="Nodes that have all it needs."),
                "not_allowed_nodes": Object(
                    properties={},
                    additional=AnyValue(description="What the node lacks."),
                    description="Others.",
                ),
                "local_disks": Array(
                    items=Object(
                        properties={
                            "volid": String(description="The volume."),
                            "size": Integer(description="Its size; 0 if unknown.", unit="bytes"),
                            "cdrom": Integer(description="Whether it is in a CD drive.", enum=(0, 1)),
                            "is_unused": Integer(description="Whether no drive uses it.", enum=(0, 1)),
                            "drivename": String(description="Its drive.", optional=True),
                        }
                    ),
                    description="Disks that have to be copied.",
                ),
                "local_resources": Array(
                    items=String(), description="Options that use devices of the node and prevent migration."
                ),
                "mapped-resources": Array(items=String(), description="Options that use a resource mapping."),
                "mapped-resource-info": Object(
                    description="By option: the mapping's 'name', and whether it allows 'live-migration'.",
                    additional=AnyValue(),
                ),
                "dependent-ha-resources": Array(
                    items=String(), description="HA resources that move with the VM.", optional=True
                ),
                "restart-nodes": Array(
                    items=String(),
                    description="Nodes of Proxmox VE, to which a running VM moves only with 'restart'.",
                    optional=True,
                ),
                "has-dbus-vmstate": Integer(
                    description="1: a live migration can copy the firewall's tracked connections.",
                    enum=(0, 1),
                ),
                "obstacles": Array(
                    items=String(), description="Disks and devices that cannot move, and why."
                ),
            }
        ),
    ),
    API.declare(
        "migrate_vm",
        "Migrate a virtual machine to another node, with 'online' while it runs. If the migration fails, "
        "it continues to run on its node. For a VM that HA manages, the task requests the move from HA.",
        _migrate,
        {
            "target": String(description="Target node.", format="pve-node"),
            "online": Boolean(description="Migrate it while it runs.", default=False, optional=True),
            "restart": Boolean(
                description="Shut it down, migrate it and start it, as a Proxmox VE target needs. Also"
                " requires VM.PowerMgmt.",
                default=False,
                optional=True,
            ),
            "timeout": Integer(
                description="With 'restart': seconds for the shutdown. After that, the migration fails.",
                minimum=1,
                maximum=86400,
                default=180,
                optional=True,
            ),
            "force": Boolean(
                description="Migrate a stopped VM that uses devices of the node.",
                root_only=True,
                optional=True,
            ),
            "migration_type": String(
                description=(
                    "How memory is transferred: through SSH (secure), unencrypted (insecure), or "
                    "encrypted by QEMU (tls), which is faster than SSH. "
                    "Disks use TLS with that type, and SSH otherwise."
                ),
                root_only=True,
                enum=TYPES,
                optional=True,
            ),
            "migration_network": String(
                description="Network to use, as CIDR.", format="CIDR", root_only=True, optional=True
            ),
            "with-local-disks": Boolean(description="Also migrate disks on local storage.", optional=True),
            "targetstorage": String(
                joins_items=True,
                description=(
                    "Storage for the local disks: one ID, SOURCE:TARGET pairs, or '1' for the same as now."
                ),
                optional=True,
            ),
            "bwlimit": Integer(description="Limit in KiB/s.", minimum=0, optional=True),
            "with-conntrack-state": Boolean(
                description="Copy the firewall's tracked connections of the VM; done unless it is 0.",
                optional=True,
            ),
        },
    ),
    Operation(
        method="POST",
        path="/nodes/{node}/migrateall",
        name="migrateall",
        description=(
            "Migrate all guests of a node, running ones while they run. Each is tried once: the task's log "
            "says for each whether it was moved, or why it stays. The task fails if one stays."
        ),
        handler=_migrate_all,
        parameters={
            "node": NODE,
            "target": String(description="Target node.", format="pve-node"),
            "vms": String(description="Only these guests.", format="pve-vmid-list", optional=True),
            "max-workers": Integer(
                description="Number of parallel migrations. Default: the cluster option 'max_workers'.",
                minimum=1,
                maximum=64,
                optional=True,
            ),
            "maxworkers": Integer(
                description="Former name of 'max-workers'.", minimum=1, maximum=64, optional=True
            ),
            "with-local-disks": Boolean(description="Also migrate disks on local storage.", optional=True),
        },
        returns=UPID,
        permission=on_all_guests("VM.Migrate"),
        protected=True,
        proxyto_node=True,
        planned=True,
    ),
]
