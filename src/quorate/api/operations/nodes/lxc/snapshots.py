"""Creating, deleting and rolling back to snapshots of containers."""

from __future__ import annotations

from functools import partial
from typing import Final

from quorate.api.operations.nodes.guest.common import UPID, refusing, require_privilege
from quorate.api.operations.nodes.lxc.common import ONE, PATH, checked_host, run_task
from quorate.api.operations.nodes.lxc.rights import review_rollback
from quorate.guests.core.managed import find_managed
from quorate.guests.core.snapshots import MAX_NAME
from quorate.guests.lxc.disks import snapshots
from quorate.guests.lxc.run import control
from quorate.guests.lxc.run.runtime import is_running
from quorate.guests.workflows import actions
from quorate.node.host import Host
from quorate.schema import Boolean, Check, Context, Operation, Parameter, String


def _take(ctx: Context, node: str, vmid: str, snapname: str, description: str | None = None) -> str:
    work = partial(snapshots.take, name=snapname, description=description)
    return run_task(ctx, "vzsnapshot", vmid, work, quorum=True)


def _remove(ctx: Context, node: str, vmid: str, snapname: str, force: bool = False) -> str:
    work = partial(snapshots.remove, name=snapname, force=force)
    return run_task(ctx, "vzdelsnapshot", vmid, work, quorum=True)


def _roll_back(ctx: Context, node: str, vmid: str, snapname: str, start: bool = False) -> str:
    if start:
        require_privilege(ctx, f"/vms/{vmid}", "VM.PowerMgmt")

    def work(host: Host, number: int) -> None:
        def kill() -> None:
            if is_running(host.settings, number):
                control.stop_locked(host, number)

        snapshots.roll_back(host, number, snapname, kill=kill, review=partial(review_rollback, ctx, number))
        if start:
            actions.start_in_task(host, number)
        elif (managed := find_managed(host, "lxc", number)) is not None and managed.state == "started":
            host.out.line(f"HA starts CT {number} again, since its requested state is 'started'")

    return run_task(ctx, "vzrollback", vmid, work, quorum=True)


def _describe(ctx: Context, node: str, vmid: str, snapname: str, description: str = "") -> None:
    host = checked_host(ctx, vmid)
    with refusing():
        snapshots.describe(host, int(vmid), snapname, description)


SNAPSHOT_NAME: Final = String(description="Name of the snapshot.", format="pve-configid", max_length=MAX_NAME)
_SNAPSHOT: Final[dict[str, Parameter]] = {**ONE, "snapname": SNAPSHOT_NAME}
_NOTES: Final = {"description": String(description="Notes.", max_length=8192, optional=True)}
_declare: Final = partial(
    Operation, permission=Check("/vms/{vmid}", ("VM.Snapshot",)), protected=True, proxyto_node=True
)

OPERATIONS: Final = [
    _declare(
        method="POST",
        path=f"{PATH}/snapshot",
        name="snapshot",
        description="Create a snapshot of a container's volumes and configuration. A running container is"
        " frozen for a moment. Every mount point must be on LVM-thin, ZFS, btrfs or RBD.",
        handler=_take,
        parameters={**_SNAPSHOT, **_NOTES},
        returns=UPID,
    ),
    _declare(
        method="DELETE",
        path=f"{PATH}/snapshot/{{snapname}}",
        name="delsnapshot",
        description="Delete a snapshot of a container.",
        handler=_remove,
        parameters={
            **_SNAPSHOT,
            "force": Boolean(
                description="Also if deleting it fails on a volume, or only the volumes have it.",
                optional=True,
            ),
        },
        returns=UPID,
    ),
    _declare(
        method="POST",
        path=f"{PATH}/snapshot/{{snapname}}/rollback",
        name="rollback",
        description="Roll a container back to a snapshot. A running container is killed first.",
        handler=_roll_back,
        parameters={
            **_SNAPSHOT,
            "start": Boolean(description="Start the container afterwards.", default=False, optional=True),
        },
        returns=UPID,
        permission=Check("/vms/{vmid}", ("VM.Snapshot", "VM.Snapshot.Rollback")),
    ),
    _declare(
        method="PUT",
        path=f"{PATH}/snapshot/{{snapname}}/config",
        name="update_snapshot_config",
        description="Change the notes of a container's snapshot.",
        handler=_describe,
        parameters={**_SNAPSHOT, **_NOTES},
    ),
]
