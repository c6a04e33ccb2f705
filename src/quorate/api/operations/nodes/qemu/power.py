"""``status/start``, ``stop``, ``shutdown`` and the like: tasks that start and end a VM (guests 1.9, 7.1)."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final

from quorate.api.dispatch.caller import Caller
from quorate.api.operations.nodes.qemu.common import (
    ONE,
    PATH,
    SKIPLOCK,
    UPID,
    refuse_managed,
    require_privilege,
    run_task,
)
from quorate.api.operations.nodes.qemu.rights import require_state_storage
from quorate.guests.qemu import control
from quorate.guests.qemu.options import MACHINE
from quorate.schema import ApiError, Boolean, Check, Context, Integer, Operation, Parameter, String
from quorate.tasks import TaskError, TaskStore, stop_task

MAX_SECONDS: Final = 24 * 3600
INCOMING: Final = (
    *("migratedfrom", "migration_network", "migration_type", "nets-host-mtu", "stateuri", "targetstorage"),
    "with-conntrack-state",
)
"""With which the original starts a VM that is to receive the memory of one of its own."""


def _start(
    ctx: Context,
    node: str,
    vmid: str,
    timeout: int | None = None,
    machine: str | None = None,
    force_cpu: str | None = None,
    skiplock: bool = False,
    **incoming: object,
) -> str:
    if incoming:
        raise ApiError(
            500,
            f"node '{ctx.node}' takes running VMs only from nodes that run quorate as well:"
            f" shut VM {vmid} down, and migrate it then",
        )
    refuse_managed(ctx, vmid, skiplock=skiplock)
    work = partial(control.start, skiplock=skiplock, seconds=timeout, machine=machine, cpu=force_cpu)
    return run_task(ctx, "qmstart", vmid, work, quorum=True)


def _stop(
    ctx: Context,
    node: str,
    vmid: str,
    timeout: int = control.SHUTDOWN_SECONDS,
    skiplock: bool = False,
    keepActive: bool = False,  # noqa: N803 - the parameter's name
    migratedfrom: str | None = None,
    overrule_shutdown: bool = False,
) -> str:
    refuse_managed(ctx, vmid, skiplock=skiplock or migratedfrom is not None)
    if overrule_shutdown:
        _end_shutdowns(ctx, vmid)
    work = partial(control.stop, skiplock=skiplock, seconds=timeout, owner=migratedfrom)
    return run_task(ctx, "qmstop", vmid, work, exists=migratedfrom is None)


def _end_shutdowns(ctx: Context, vmid: str) -> None:
    """End the caller's tasks that wait for the guest to shut down: they hold its lock. With Sys.Modify on the
    node, also others'."""
    others = Caller.of(ctx).may(f"/nodes/{ctx.node}", "Sys.Modify")
    for upid in (record.upid for record in TaskStore(ctx.settings).active() if record.running):
        if (upid.type, upid.id) == ("qmshutdown", vmid) and (others or upid.user == ctx.user):
            with suppress(TaskError):  # it has just ended
                stop_task(upid, ctx.settings)


def _shutdown(
    ctx: Context,
    node: str,
    vmid: str,
    timeout: int | None = None,
    forceStop: bool = False,  # noqa: N803 - the parameter's name
    skiplock: bool = False,
    keepActive: bool = False,  # noqa: N803
) -> str:
    refuse_managed(ctx, vmid, skiplock=skiplock)
    work = partial(control.shut_down, seconds=timeout, force=forceStop, skiplock=skiplock)
    return run_task(ctx, "qmshutdown", vmid, work)


def _reboot(ctx: Context, node: str, vmid: str, timeout: int | None = None) -> str:
    return run_task(ctx, "qmreboot", vmid, partial(control.reboot, seconds=timeout), quorum=True)


def _simple(
    kind: str,
    work: Callable[..., None],
    ctx: Context,
    node: str,
    vmid: str,
    skiplock: bool = False,
    **options: Any,
) -> str:
    return run_task(
        ctx, kind, vmid, partial(work, skiplock=skiplock, **options), exists="nocheck" not in options
    )


def _suspend(
    ctx: Context,
    node: str,
    vmid: str,
    skiplock: bool = False,
    todisk: bool = False,
    statestorage: str | None = None,
) -> str:
    if todisk:
        require_privilege(ctx, f"/vms/{vmid}", "VM.Config.Disk")
        require_state_storage(ctx, vmid, statestorage)
        work = partial(control.suspend_to_disk, storage=statestorage, skiplock=skiplock)
        return run_task(ctx, "qmsuspend", vmid, work, quorum=True)
    if statestorage is not None:
        text = "only with 'todisk'"
        raise ApiError(400, "Parameter verification failed.", {"statestorage": text})
    return _simple("qmsuspend", control.suspend, ctx, node, vmid, skiplock)


# -- declarations ---------------------------------------------------------------------------------------


def _operation(
    name: str, description: str, handler: Callable[..., object], **parameters: Parameter
) -> Operation:
    return Operation(
        method="POST",
        path=f"{PATH}/status/{name}",
        name=f"vm_{name}",
        description=description,
        handler=handler,
        parameters={**ONE, **parameters},
        returns=UPID,
        permission=Check("/vms/{vmid}", ("VM.PowerMgmt",)),
        protected=True,
        proxyto_node=True,
    )


def _timeout(description: str) -> Integer:
    return Integer(description=description, minimum=0, maximum=MAX_SECONDS, optional=True)


_KEEP_ACTIVE: Final = Boolean(
    description="Without effect: directories need no deactivation.", root_only=True, optional=True
)

OPERATIONS: Final = [
    _operation(
        "start",
        "Start a VM.",
        _start,
        timeout=_timeout("Seconds that QEMU may take to start. Default: 30, more for large VMs."),
        machine=replace(MACHINE, description="Machine type for this start only."),
        **{"force-cpu": String(description="QEMU's -cpu argument.", root_only=True, optional=True)},
        skiplock=SKIPLOCK,
        **{
            name: String(
                description="Not supported (migration from Proxmox VE).", root_only=True, optional=True
            )
            for name in INCOMING
        },
    ),
    _operation(
        "stop",
        "Stop a VM at once, as if its power failed. The guest may lose data.",
        _stop,
        timeout=_timeout("Seconds until its process is killed."),
        skiplock=SKIPLOCK,
        keepActive=_KEEP_ACTIVE,
        migratedfrom=String(
            description="Stop a VM that runs here, though this node has its configuration.",
            root_only=True,
            format="pve-node",
            optional=True,
        ),
        **{
            "overrule-shutdown": Boolean(
                description="Abort the VM's running shutdown tasks.", default=False, optional=True
            )
        },
    ),
    _operation(
        "shutdown",
        "Ask the guest to shut down.",
        _shutdown,
        timeout=_timeout("Seconds to wait. Default: 'down' of its 'startup' option, or 60."),
        forceStop=Boolean(description="Stop the VM if it takes longer.", default=False, optional=True),
        skiplock=SKIPLOCK,
        keepActive=_KEEP_ACTIVE,
    ),
    _operation(
        "reboot",
        "Shut the guest down and start it again, which applies pending changes.",
        _reboot,
        timeout=_timeout("Seconds to wait for the shutdown."),
    ),
    _operation("reset", "Reset a VM.", partial(_simple, "qmreset", control.reset), skiplock=SKIPLOCK),
    _operation(
        "suspend",
        "Pause a VM. Its memory stays in use, or is saved on a disk.",
        _suspend,
        skiplock=SKIPLOCK,
        todisk=Boolean(
            description="Hibernate: save the RAM to disk and stop the VM. The next start resumes it.",
            default=False,
            optional=True,
        ),
        statestorage=String(
            description="Storage for the memory. Default: that of a disk.",
            format="pve-storage-id",
            optional=True,
        ),
    ),
    _operation(
        "resume",
        "Resume a paused or hibernated VM.",
        partial(_simple, "qmresume", control.resume),
        skiplock=SKIPLOCK,
        nocheck=Boolean(description="Do not check the config.", root_only=True, optional=True),
    ),
]
