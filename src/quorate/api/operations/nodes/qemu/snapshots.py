"""Creating, deleting and rolling back to snapshots of VMs."""

from __future__ import annotations

from functools import partial
from typing import Final

from quorate.api.operations.nodes.guest.common import UPID, host_of, require_privilege
from quorate.api.operations.nodes.qemu.common import ONE, PATH, run_task
from quorate.api.operations.nodes.qemu.rights import require_state_storage, review_rollback
from quorate.guests.core.managed import find_managed
from quorate.guests.qemu.run import control
from quorate.guests.qemu.state import snapshots
from quorate.guests.workflows import actions
from quorate.node.host import Host
from quorate.schema import Boolean, Check, Context, Operation, Parameter, String


def _take(
    ctx: Context,
    node: str,
    vmid: str,
    snapname: str,
    description: str | None = None,
    vmstate: bool = False,
) -> str:
    if vmstate:
        require_state_storage(ctx, vmid)
    work = partial(snapshots.take, name=snapname, description=description, with_memory=vmstate)
    return run_task(ctx, "qmsnapshot", vmid, work, quorum=True)


def _remove(ctx: Context, node: str, vmid: str, snapname: str, force: bool = False) -> str:
    work = partial(snapshots.remove, name=snapname, force=force)
    return run_task(ctx, "qmdelsnapshot", vmid, work, quorum=True)


def _roll_back(ctx: Context, node: str, vmid: str, snapname: str, start: bool = False) -> str:
    if start:
        require_privilege(ctx, f"/vms/{vmid}", "VM.PowerMgmt")

    def work(host: Host, number: int) -> None:
        state = snapshots.roll_back(host, number, snapname, review=partial(review_rollback, ctx, vmid))
        managed = find_managed(host, "qemu", number)
        if managed is None:
            if start or state is not None:
                control.start(host, number, state=state)
            return
        if state is not None:
            control.hibernate_from(host, number, state)  # only HA may start it, under its watchdog
        if start or state is not None:
            actions.start_in_task(host, number)
        elif managed.state == "started":
            host.out.line(f"HA starts VM {number} again, since its requested state is 'started'")

    return run_task(ctx, "qmrollback", vmid, work, quorum=True)


def _describe(ctx: Context, node: str, vmid: str, snapname: str, description: str = "") -> None:
    snapshots.describe(host_of(ctx), int(vmid), snapname, description)


# -- declarations ---------------------------------------------------------------------------------------

_NAME: Final = String(
    description="Name of the snapshot.", format="pve-configid", max_length=snapshots.MAX_NAME
)
_SNAPSHOT: Final[dict[str, Parameter]] = {**ONE, "snapname": _NAME}
_DESCRIPTION: Final = String(description="Notes.", max_length=8192, optional=True)
_CHANGE: Final = Check("/vms/{vmid}", ("VM.Snapshot",))

OPERATIONS: Final = [
    Operation(
        method="POST",
        path=f"{PATH}/snapshot",
        name="snapshot",
        description="Create a snapshot of a VM's disks and configuration. The VM may run. Every disk needs"
        " format qcow2 or a storage with snapshots.",
        handler=_take,
        parameters={
            **_SNAPSHOT,
            "description": _DESCRIPTION,
            "vmstate": Boolean(
                description="Save the memory as well: after a rollback, the VM resumes from it.",
                optional=True,
            ),
        },
        returns=UPID,
        permission=_CHANGE,
        protected=True,
        proxyto_node=True,
    ),
    Operation(
        method="DELETE",
        path=f"{PATH}/snapshot/{{snapname}}",
        name="delsnapshot",
        description="Delete a snapshot of a VM.",
        handler=_remove,
        parameters={
            **_SNAPSHOT,
            "force": Boolean(
                description="Also if deleting it fails on a disk, or only the disks have it.",
                default=False,
                optional=True,
            ),
        },
        returns=UPID,
        permission=_CHANGE,
        protected=True,
        proxyto_node=True,
    ),
    Operation(
        method="POST",
        path=f"{PATH}/snapshot/{{snapname}}/rollback",
        name="rollback",
        description="Roll a VM back to a snapshot. It is stopped at once; if the snapshot has its memory, it"
        " resumes from it.",
        handler=_roll_back,
        parameters={
            **_SNAPSHOT,
            "start": Boolean(description="Start the VM afterwards.", default=False, optional=True),
        },
        returns=UPID,
        permission=Check("/vms/{vmid}", ("VM.Snapshot", "VM.Snapshot.Rollback")),
        protected=True,
        proxyto_node=True,
    ),
    Operation(
        method="PUT",
        path=f"{PATH}/snapshot/{{snapname}}/config",
        name="update_snapshot_config",
        description="Change a snapshot's notes.",
        handler=_describe,
        parameters={**_SNAPSHOT, "description": _DESCRIPTION},
        permission=_CHANGE,
        protected=True,
        proxyto_node=True,
    ),
]
