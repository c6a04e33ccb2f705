"""Changing a VM's configuration, now or from its next start (guests 1.4, 7.1)."""

from __future__ import annotations

from functools import partial
from typing import Final

from quorate.api.operations.nodes.qemu.cloudinit import texts_of
from quorate.api.operations.nodes.qemu.common import (
    DIGEST,
    ONE,
    PATH,
    SKIPLOCK,
    UPID,
    WORKING_STORAGE,
    host_of,
    run_task,
)
from quorate.api.operations.nodes.qemu.rights import require_change, require_disks
from quorate.cfs.client import CfsError
from quorate.config.guest import GuestFile
from quorate.config.lines import decode
from quorate.guests.power import GuestError
from quorate.guests.qemu.changes import FORCED, check_keys, pending_entries
from quorate.guests.qemu.configuration import read_config, read_content
from quorate.guests.qemu.drives import DRIVES
from quorate.guests.qemu.importing.attach import change_with_imports
from quorate.guests.qemu.options import OPTIONS
from quorate.guests.qemu.reconfigure import Change, resize
from quorate.schema import (
    ApiError,
    Array,
    Boolean,
    Check,
    Context,
    Integer,
    Object,
    Operation,
    String,
)

NOTHING: Final = "no options specified"


def _wanted(
    delete: list[str] | None = None,
    revert: list[str] | None = None,
    force: bool = False,
    digest: str | None = None,
    skiplock: bool = False,
    **options: object,
) -> Change:
    values = texts_of(options)
    removed, undone = delete or [], revert or []
    if not (values or removed or undone):
        raise ApiError(400, NOTHING)
    check_keys(values, removed, undone)
    if force:
        removed = [f"{FORCED}{key.removeprefix(FORCED)}" for key in removed]
    return Change(values=values, delete=removed, revert=undone, digest=digest, skiplock=skiplock)


def _set(ctx: Context, node: str, vmid: str, **given: object) -> None:
    wanted = _wanted(**given)  # type: ignore[arg-type] # checked by the declaration
    try:
        change_with_imports(
            host_of(ctx), int(vmid), wanted, authorize=partial(require_change, ctx, vmid, wanted)
        )
    except (GuestError, CfsError) as err:
        raise ApiError(500, str(err)) from err


def _set_in_task(
    ctx: Context,
    node: str,
    vmid: str,
    background_delay: int | None = None,
    import_working_storage: str | None = None,
    **given: object,
) -> str:
    wanted = _wanted(**given)  # type: ignore[arg-type] # checked by the declaration
    authorize = partial(require_change, ctx, vmid, wanted)
    try:
        # Here for the 403; again in the task, because the config can change until it is locked.
        authorize(read_config(host_of(ctx), int(vmid)))
    except GuestError as err:
        raise ApiError(500, str(err)) from err
    return run_task(
        ctx, "qmconfig", vmid, partial(change_with_imports, wanted=wanted, authorize=authorize), quorum=True
    )


def _pending(ctx: Context, node: str, vmid: str) -> list[dict[str, object]]:
    try:
        return pending_entries(GuestFile(decode(read_content(host_of(ctx), int(vmid))), int(vmid)))
    except GuestError as err:
        raise ApiError(500, str(err)) from err


def _resize(
    ctx: Context,
    node: str,
    vmid: str,
    disk: str,
    size: str,
    digest: str | None = None,
    skiplock: bool = False,
) -> str:
    require_disks(ctx, vmid, [disk], grow=True)
    work = partial(resize, disk=disk, text=size, digest=digest, skiplock=skiplock)
    return run_task(ctx, "resize", vmid, work, quorum=True)


def _unlink(ctx: Context, node: str, vmid: str, idlist: list[str], force: bool = False) -> None:
    _set(ctx, node, vmid, delete=idlist, force=force)


# -- declarations ---------------------------------------------------------------------------------------

_CONFIG: Final = Check(
    "/vms/{vmid}",
    tuple(
        f"VM.Config.{part}"
        for part in ("Disk", "CDROM", "CPU", "Memory", "Network", "HWType", "Options", "Cloudinit")
    ),
)
_DISK: Final = Check("/vms/{vmid}", ("VM.Config.Disk",))
_CHANGE: Final = {
    **ONE,
    "delete": String(
        description="Options to remove. The volume of a disk stays as an unused one.",
        format="string-list",
        optional=True,
    ),
    "revert": String(
        description="Options whose pending change is dropped.", format="string-list", optional=True
    ),
    "force": Boolean(description="Remove the volumes of deleted disks as well.", optional=True),
    "digest": DIGEST,
    "skiplock": SKIPLOCK,
    **OPTIONS,
}

OPERATIONS: Final = [
    Operation(
        method="PUT",
        path=f"{PATH}/config",
        name="update_vm",
        description="Change the configuration. Changes that a running VM cannot apply stay pending until its"
        " next start.",
        handler=_set,
        parameters=_CHANGE,
        permission=_CONFIG,
        protected=True,
        proxyto_node=True,
    ),
    Operation(
        method="POST",
        path=f"{PATH}/config",
        name="update_vm_async",
        description="As PUT, in a task: for new disks, which may take a while.",
        handler=_set_in_task,
        parameters={
            **_CHANGE,
            "import-working-storage": WORKING_STORAGE,
            "background_delay": Integer(description="Ignored.", minimum=1, maximum=30, optional=True),
        },
        returns=UPID,
        permission=_CONFIG,
        protected=True,
        proxyto_node=True,
    ),
    Operation(
        method="GET",
        path=f"{PATH}/pending",
        name="vm_pending",
        description="All options, with the changes that apply from the next start.",
        handler=_pending,
        parameters=ONE,
        returns=Array(
            items=Object(
                properties={
                    "key": String(description="Name of the option."),
                    "value": String(description="Present value.", optional=True),
                    "pending": String(description="Value from the next start.", optional=True),
                    "delete": Integer(
                        description="It will be removed; 2: with its volume.", enum=(1, 2), optional=True
                    ),
                }
            )
        ),
        permission=Check("/vms/{vmid}", ("VM.Audit",)),
        proxyto_node=True,
    ),
    Operation(
        method="PUT",
        path=f"{PATH}/resize",
        name="resize_vm",
        description="Grow a disk. The guest has to use the new space itself. Needs Datastore.AllocateSpace on"
        " the disk's storage.",
        handler=_resize,
        parameters={
            **ONE,
            "disk": String(description="The disk.", enum=DRIVES),
            "size": String(description="New size, or +SIZE.", pattern=r"\+?\d+(\.\d+)?[KMGT]?"),
            "digest": DIGEST,
            "skiplock": SKIPLOCK,
        },
        returns=UPID,
        permission=_DISK,
        protected=True,
        proxyto_node=True,
    ),
    Operation(
        method="PUT",
        path=f"{PATH}/unlink",
        name="unlink",
        description="Take disks away from a VM, or remove unused ones.",
        handler=_unlink,
        parameters={
            **ONE,
            "idlist": String(description="The disks.", format="string-list"),
            "force": Boolean(description="Remove their volumes as well.", optional=True),
        },
        permission=_DISK,
        protected=True,
        proxyto_node=True,
    ),
]
