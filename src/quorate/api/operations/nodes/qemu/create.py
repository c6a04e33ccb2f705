"""Creating and destroying VMs (guests 7.1)."""

from __future__ import annotations

from functools import partial
from typing import Final

from quorate.api.operations.nodes.guest.common import SKIPLOCK, UPID, add_to_pool, bandwidth_limit, host_of
from quorate.api.operations.nodes.guest.creation import (
    destroy_in_task,
    may_create,
    require_extras,
)
from quorate.api.operations.nodes.nodes import NODE
from quorate.api.operations.nodes.qemu.cloudinit import texts_of
from quorate.api.operations.nodes.qemu.common import ONE, PATH, VMID, WORKING_STORAGE, run_task
from quorate.api.operations.nodes.qemu.rights import require_options
from quorate.api.operations.nodes.qemu.values import refuse_bad_values
from quorate.config.guest import is_true
from quorate.guests.core import references
from quorate.guests.core.ha_requests import add_to_ha
from quorate.guests.core.managed import find_managed
from quorate.guests.qemu import creation
from quorate.guests.qemu.clone import make_template
from quorate.guests.qemu.config.configuration import read_config, taken
from quorate.guests.qemu.importing.disks import imported
from quorate.guests.qemu.importing.grow import grow_imported
from quorate.guests.qemu.options import OPTIONS
from quorate.guests.workflows import actions
from quorate.guests.workflows.registry import TYPES
from quorate.node.host import Host
from quorate.schema import ApiError, Boolean, Check, Context, Integer, Named, Operation, String
from quorate.schema.permissions import Rights, Values


def _create(
    ctx: Context,
    node: str,
    vmid: str,
    storage: str | None = None,
    pool: str | None = None,
    start: bool = False,
    ha_managed: bool = False,
    archive: str | None = None,
    force: bool = False,
    unique: bool = False,
    bwlimit: int | None = None,
    import_working_storage: str | None = None,
    import_size: str | None = None,
    **options: object,
) -> str:
    refused = {
        "force": "only a restore from 'archive' can overwrite a VM" if force and not archive else None,
        "start": "a template cannot be started" if start and options.get("template") else None,
        "ha-managed": "HA cannot manage a template" if ha_managed and options.get("template") else None,
    }
    if errors := {name: why for name, why in refused.items() if why}:
        raise ApiError(400, "Parameter verification failed.", errors)
    values = {key: value for key, value in texts_of(options).items() if value}
    require_extras(ctx, vmid, pool=pool, start=start, ha_managed=ha_managed)
    require_options(ctx, vmid, values, storage=storage, pool=pool)
    refuse_bad_values(values, {})
    host, limit = host_of(ctx), bandwidth_limit(ctx, bwlimit)
    if archive:
        from quorate.api.operations.nodes.qemu.restore import start_restore  # keeps it out of qm's start
        from quorate.backup.vm.restore import RestoreOptions

        wanted = RestoreOptions(storage=storage, force=force, unique=unique, limit=limit, overrides=values)
        then = partial(_after_restore, ctx, pool=pool, ha_managed=ha_managed, start=start)
        return start_restore(ctx, vmid, archive, wanted, pool, then)
    if is_template := values.get("template") == "1":
        del values["template"]  # set when the disks are converted
    host.cfs.require_quorate()
    why = taken(host, int(vmid))
    if why is not None:
        raise ApiError(500, f"unable to create VM {vmid} - {why}")

    def work(host: Host, number: int) -> None:
        imports = partial(imported, host, number, storage=storage, limit=limit)
        creation.create(host, number, values, storage=storage, imports=imports)
        if pool is not None:
            add_to_pool(ctx, pool, vmid)
        if import_size is not None:
            grow_imported(host, number, values, import_size)
        if is_template:
            make_template(host, number)
        if ha_managed:
            add_to_ha(host, "qemu", number)
        if start:
            actions.start_in_task(host, number)

    return run_task(ctx, "qmcreate", vmid, work, exists=False)


def _after_restore(
    ctx: Context, host: Host, vmid: int, *, pool: str | None, ha_managed: bool, start: bool
) -> None:
    if pool is not None:
        add_to_pool(ctx, pool, str(vmid))
    if (ha_managed or start) and is_true(read_config(host, vmid).current.values.get("template")):
        host.out.warning(f"VM {vmid} is a template, so it is neither started nor added to HA")
        return
    if ha_managed and find_managed(host, "qemu", vmid) is None:
        add_to_ha(host, "qemu", vmid)
    if start:
        actions.start_in_task(host, vmid)


def _destroy(
    ctx: Context,
    node: str,
    vmid: str,
    purge: bool = False,
    destroy_unreferenced_disks: bool = False,
    skiplock: bool = False,
    force: bool = False,
) -> str:
    host = host_of(ctx)
    host.cfs.require_quorate()
    if not purge:
        references.check_unreferenced(host, int(vmid))
    creation.check_removable(host, int(vmid), read_config(host, int(vmid)))

    def work(host: Host, number: int) -> None:
        guest = TYPES["qemu"](host, number)
        destroy_in_task(
            ctx, guest, purge=purge, unreferenced=destroy_unreferenced_disks, force=force, skiplock=skiplock
        )

    return run_task(ctx, "qmdestroy", vmid, work)


def _may_create(rights: Rights, values: Values) -> bool:
    overwrites = bool(values.get("archive") and values.get("force"))
    return may_create(rights, values) or (overwrites and rights.may(f"/vms/{values['vmid']}", "VM.Backup"))


# -- declarations ---------------------------------------------------------------------------------------

OPERATIONS: Final = [
    Operation(
        method="POST",
        path="/nodes/{node}/qemu",
        name="create_vm",
        description="Create a VM, or restore one from a backup. New disks are written as STORAGE:GIB.",
        handler=_create,
        parameters={
            "node": NODE,
            "vmid": VMID,
            "storage": String(
                description="For new disks that name no storage, and for all restored disks.",
                format="pve-storage-id",
                optional=True,
            ),
            "pool": String(description="Add the VM to this pool.", format="pve-poolid", optional=True),
            "start": Boolean(description="Start the VM.", default=False, optional=True),
            "ha-managed": Boolean(description="Add the VM to HA. Needs Sys.Console on /.", optional=True),
            "archive": String(
                description="Restore this backup: a volume ID; for root also a path, or '-' for stdin.",
                optional=True,
            ),
            "live-restore": Boolean(optional=True, unsupported="Proxmox Backup Server"),
            "force": Boolean(description="Let a restore replace the stopped VM with this ID.", optional=True),
            "unique": Boolean(
                description="Give a restored VM new MAC addresses and a new SMBIOS UUID.", optional=True
            ),
            "bwlimit": Integer(
                description="Limit for imported or restored disks, in KiB/s.", minimum=0, optional=True
            ),
            "import-working-storage": WORKING_STORAGE,
            "import-size": String(
                description="Grow each imported drive to this size, such as 32G, unless it is larger.",
                pattern=r"\d{1,9}[MGT]",
                optional=True,
            ),
            **OPTIONS,
        },
        returns=UPID,
        permission=Named(
            "/vms/{vmid}, VM.Allocate",
            "VM.Allocate on /vms/ID or on the pool, or VM.Backup to restore over an existing VM; options,"
            " storages and bridges need their own",
            _may_create,
            frozenset({"vmid", "pool", "archive", "force"}),
        ),
        protected=True,
        proxyto_node=True,
    ),
    Operation(
        method="DELETE",
        path=PATH,
        name="destroy_vm",
        description="Destroy a VM and its disks.",
        handler=_destroy,
        parameters={
            **ONE,
            "purge": Boolean(
                description="Also remove the VM from all jobs and from HA, and delete its replicas.",
                default=False,
                optional=True,
            ),
            "destroy-unreferenced-disks": Boolean(
                description="Also remove disks with the VM's ID that its configuration does not name.",
                default=False,
                optional=True,
            ),
            "force": Boolean(
                description="Remove the VM even if some disks cannot be deleted. They stay on their storage.",
                default=False,
                optional=True,
            ),
            "skiplock": SKIPLOCK,
        },
        returns=UPID,
        permission=Check("/vms/{vmid}", ("VM.Allocate",)),
        protected=True,
        proxyto_node=True,
    ),
]
