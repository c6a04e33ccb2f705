"""``/nodes/{node}/lxc/{vmid}/migrate``: migrates a container, and reports blockers in advance."""

from __future__ import annotations

from typing import Final

from quorate.api.operations.nodes.guest.common import bandwidth_limit, refusing
from quorate.api.operations.nodes.guest.migration_targets import ha_blockers, ha_previews, storage_map
from quorate.api.operations.nodes.guest.power import review_migration
from quorate.api.operations.nodes.lxc.common import API, checked_host
from quorate.api.operations.nodes.lxc.volumes import BWLIMIT
from quorate.api.operations.sites import migration as remote
from quorate.guests.core.guest import MigrationOptions
from quorate.guests.lxc.run.runtime import is_running
from quorate.guests.migration.container.task import SHUTDOWN_TIMEOUT, blockers
from quorate.guests.migration.vm.preconditions import check_target
from quorate.guests.workflows import actions
from quorate.schema import (
    VERIFICATION_FAILED,
    AnyValue,
    ApiError,
    Array,
    Boolean,
    Context,
    Integer,
    Object,
    String,
)


def _preconditions(ctx: Context, node: str, vmid: str, target: str | None = None) -> dict[str, object]:
    host = checked_host(ctx, vmid, quorum=True)
    with refusing():
        members = host.cfs.members().nodes
    others = [name for name in sorted(members) if name != ctx.node and target in (None, name)]
    previews, refused = ha_previews(ctx, "lxc", vmid, others), {}
    for name in others:
        reasons = {
            "offline": int(not members[name].online),
            "blockers": blockers(host, int(vmid), name),
            "blocking-ha-resources": ha_blockers(previews.get(name), "lxc", int(vmid)),
        }
        if any(reasons.values()):
            refused[name] = {key: value for key, value in reasons.items() if value}
    dependent = sorted({sid for preview in previews.values() for sid in preview.comigrated})
    return {
        "running": is_running(host.settings, int(vmid)),
        "allowed-nodes": [name for name in others if name not in refused],
        "not-allowed-nodes": refused,
        **({"dependent-ha-resources": dependent} if dependent else {}),
    }


def _migrate(
    ctx: Context,
    node: str,
    vmid: str,
    target: str,
    online: bool = False,
    restart: bool = False,
    timeout: int | None = None,
    target_storage: str | None = None,
    bwlimit: float | None = None,
) -> str:
    if target == ctx.node:
        raise ApiError(400, VERIFICATION_FAILED, {"target": "target is local node."})
    mapping = storage_map(ctx, "target-storage", target_storage)
    host = checked_host(ctx, vmid, quorum=True)
    options = MigrationOptions(
        target=target,
        online=restart,
        mapping=mapping,
        timeout=timeout,
        bwlimit=bwlimit,
        free=bandwidth_limit(ctx, bwlimit).unrestricted,
    )
    with refusing():
        review_migration(ctx, "lxc", vmid, options, "target-storage")
        if is_running(host.settings, int(vmid)) and not restart:
            if online:
                raise ApiError(500, "lxc live migration is currently not implemented: use --restart")
            raise ApiError(
                500, "can't migrate running container without --online or --restart: use --restart"
            )
        check_target(host, target)
        return str(
            actions.migrate_task(host, int(vmid), target, online=restart, options=options, user=ctx.user)
        )


_RESTART: Final = {
    "restart": Boolean(description="Allow restarting a running container.", optional=True),
    "online": Boolean(description="Refused for a running container: use 'restart'.", optional=True),
    "timeout": Integer(
        description="Seconds for the shutdown, after which the migration fails.",
        default=SHUTDOWN_TIMEOUT,
        minimum=0,
        optional=True,
    ),
}

OPERATIONS: Final = [
    remote.declare(API, {**_RESTART, "bwlimit": BWLIMIT}),
    API.declare(
        "migrate_vm_precondition",
        "List the nodes to which a container can be migrated, and why not to the others.",
        _preconditions,
        {"target": String(description="Only check this node.", format="pve-node", optional=True)},
        returns=Object(
            properties={
                "running": Boolean(description="Whether it runs, and so needs 'restart'."),
                "allowed-nodes": Array(items=String(), description="Nodes that can take it.", optional=True),
                "not-allowed-nodes": Object(
                    description="The other nodes.",
                    additional=AnyValue(description="'offline', 'blockers' and 'blocking-ha-resources'."),
                    optional=True,
                ),
                "dependent-ha-resources": Array(
                    items=String(), description="HA resources that move with the container.", optional=True
                ),
            }
        ),
    ),
    API.declare(
        "migrate_vm",
        "Migrate a container to another node. With 'restart', its local volumes are copied while"
        " it runs; then it is shut down, the changes are copied, and it starts on the target. If anything"
        " fails, it runs on its node again. For a container that HA manages, the task requests the move.",
        _migrate,
        {
            "target": String(description="Target node.", format="pve-node"),
            **_RESTART,
            "target-storage": String(
                description="For local volumes: one storage, SOURCE:TARGET pairs, or '1' for the same.",
                joins_items=True,
                optional=True,
            ),
            "bwlimit": BWLIMIT,
        },
    ),
]
