"""The permissions and pool memberships that creating and destroying VMs and containers share."""

from __future__ import annotations

from functools import partial

from quorate.access import changes as access_changes
from quorate.access.directory import directory_of
from quorate.access.store import change_users
from quorate.api.dispatch.caller import Caller
from quorate.api.operations.nodes.guest.common import require_pool, require_privilege
from quorate.api.operations.nodes.storage.access import may_allocate_space
from quorate.cfs.client import Cfs
from quorate.config.backup.status import origin_path, status_path
from quorate.guests.core.guest import Guest
from quorate.guests.workflows.destroy import destroy_guest
from quorate.schema import Context
from quorate.schema.permissions import Rights, Values


def may_create(rights: Rights, values: Values) -> bool:
    """Return whether the caller has VM.Allocate on the VMID or on the pool."""
    pool = values.get("pool")
    return rights.may(f"/vms/{values['vmid']}", "VM.Allocate") or (
        pool is not None and rights.may(f"/pool/{pool}", "VM.Allocate")
    )


def require_extras(ctx: Context, vmid: str, *, pool: str | None, start: bool, ha_managed: bool) -> None:
    """Authorize adding a new guest to a pool and to HA, and starting it. Raises ApiError."""
    if ha_managed:
        require_privilege(ctx, "/", "Sys.Console")
    if pool is not None:
        require_pool(ctx, pool)
    if start and not (pool is not None and Caller.of(ctx).may(f"/pool/{pool}", "VM.PowerMgmt")):
        require_privilege(ctx, f"/vms/{vmid}", "VM.PowerMgmt")


def destroy_in_task(
    ctx: Context, guest: Guest, *, purge: bool, unreferenced: bool, force: bool, skiplock: bool = False
) -> None:
    """Destroy a stopped guest with the caller's access to storages. ``purge``: also its jobs and replicas."""
    host, vmid = guest.config.host, guest.vmid

    def forget() -> None:
        if purge:
            from quorate.guests.core import references  # both are slow to import
            from quorate.guests.workflows.replica_purge import purge_replicas

            purge_replicas(host, vmid)
            references.purge(host, vmid, guest.config.label)
        forget_guest(ctx, str(vmid))

    may_use = partial(may_allocate_space, ctx)
    destroy_guest(
        guest, skiplock=skiplock, unreferenced=unreferenced, force=force, forget=forget, may_use=may_use
    )


def forget_guest(ctx: Context, vmid: str) -> None:
    """Remove what the next guest with this VMID must not inherit: ACLs, pool membership, backup status."""
    cfs = Cfs(ctx.settings)
    for path in filter(cfs.exists, (status_path(int(vmid)), origin_path(int(vmid)))):
        cfs.remove(path)
    config = directory_of(ctx.settings).users
    if f"/vms/{vmid}" in config.acl or any(vmid in pool.vms for pool in config.pools.values()):
        with change_users(ctx.settings) as (config, _):
            access_changes.forget_guest(config, vmid)
