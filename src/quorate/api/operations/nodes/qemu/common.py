"""What the operations on VMs have in common: parameters, checks before a task, and the task itself.

Every start imports this module, so the code for users and privileges is imported on use.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from quorate.api.operations.nodes.parameters import NODE
from quorate.cfs.client import CfsError
from quorate.guests.core.bandwidth import Limit
from quorate.guests.core.errors import GuestError
from quorate.guests.core.managed import find_managed
from quorate.guests.migration.protocol import MigrationError
from quorate.guests.qemu.config.configuration import read_content
from quorate.node.host import Host
from quorate.schema import (
    VERIFICATION_FAILED,
    And,
    ApiError,
    Boolean,
    Check,
    Context,
    Named,
    Parameter,
    String,
)
from quorate.schema.permissions import ROOT, Rights, Values
from quorate.tasks import Steps, start_worker

if TYPE_CHECKING:
    from quorate.guests.core.ha_requests import ManagedGuest

PATH: Final = "/nodes/{node}/qemu/{vmid}"
VMID: Final = String(description="ID of the VM.", format="pve-vmid")
ONE: Final[dict[str, Parameter]] = {"node": NODE, "vmid": VMID}
UPID: Final = String(description="Identifier of the task.")
SKIPLOCK: Final = Boolean(description="Ignore locks.", root_only=True, optional=True)
DIGEST: Final = String(
    description="Refuse the change if the configuration has another digest.", max_length=64, optional=True
)
WORKING_STORAGE: Final = String(
    description="Without effect: disks are read directly from an OVA archive, so no scratch space is needed.",
    format="pve-storage-id",
    optional=True,
)


def host_of(ctx: Context) -> Host:
    return Host(settings=ctx.settings, node=ctx.node)


def require_privilege(ctx: Context, path: str, *privileges: str) -> None:
    """Raises ApiError unless the caller has one of them."""
    from quorate.api.dispatch.caller import Caller

    if not Caller.of(ctx).may(path, *privileges):
        raise ApiError(403, f"Permission check failed ({path}, {'|'.join(privileges)})")


def bandwidth_limit(ctx: Context, bwlimit: float | None) -> Limit:
    """Return a request's limit. It overrides the configured ones only for a caller who could change those."""
    if bwlimit is None or ctx.user == ROOT:
        return Limit(bwlimit, unrestricted=True)
    from quorate.api.dispatch.caller import Caller

    caller = Caller.of(ctx)
    return Limit(bwlimit, caller.may("/storage", "Datastore.Allocate") or caller.may("/", "Sys.Modify"))


def require_pool(ctx: Context, pool: str) -> None:
    """Raises ApiError, before the disks of a VM are made that may not or could not get into it."""
    from quorate.access.directory import directory_of

    require_privilege(ctx, f"/pool/{pool}", "VM.Allocate")
    if pool not in directory_of(ctx.settings).users.pools:
        raise ApiError(400, VERIFICATION_FAILED, {"pool": f"no such pool '{pool}'"})


def add_to_pool(ctx: Context, pool: str, vmid: str) -> None:
    """A new VM. A pool may still have its number, of a VM whose configuration was removed by hand."""
    from quorate.access import changes as access_changes
    from quorate.access.store import change_users

    with change_users(ctx.settings) as (config, _):
        if vmid not in access_changes.require_pool(config, pool).vms:
            access_changes.change_members(config, pool, [vmid], [], allow_move=True)


def run_task(
    ctx: Context,
    kind: str,
    vmid: str,
    work: Callable[[Host, int], object],
    *,
    quorum: bool = False,
    exists: bool = True,
    steps: type[Steps] | None = None,
    keep: Collection[int] = (),
) -> str:
    """Start a task for a VM of this node, after the quick checks. ``keep``: descriptors that it inherits."""
    host, number = checked_host(ctx, vmid, quorum=quorum, exists=exists), int(vmid)
    return str(
        start_worker(kind, vmid, ctx.user, lambda _: work(host, number), ctx.settings, steps=steps, keep=keep)
    )


def checked_host(ctx: Context, vmid: str, *, quorum: bool = False, exists: bool = True) -> Host:
    """Return this node, after checking that it has quorum and owns the VM. Raises ApiError."""
    host = host_of(ctx)
    with refusing():
        if quorum:
            host.cfs.require_quorate()
        if exists:
            read_content(host, int(vmid))
    return host


def ha_resource(ctx: Context, vmid: str) -> ManagedGuest | None:
    """Return the VM's HA resource if HA manages it. Raises ApiError."""
    with refusing():
        return find_managed(host_of(ctx), "qemu", int(vmid))


@contextmanager
def refusing() -> Iterator[None]:
    """Turn a refusal of the guests package into an ApiError."""
    try:
        yield
    except (CfsError, GuestError, MigrationError) as err:
        raise ApiError(500, str(err)) from err


def _may_create(rights: Rights, values: Values) -> bool:
    pool = values.get("pool")
    return rights.may(f"/vms/{values['newid']}", "VM.Allocate") or (
        pool is not None and rights.may(f"/pool/{pool}", "VM.Allocate")
    )


MAY_CLONE: Final = And(
    Check("/vms/{vmid}", ("VM.Clone",)),
    Named(
        "/vms/{newid}, VM.Allocate",
        "VM.Allocate on /vms/NEWID or on the pool; Datastore.AllocateSpace on the storages; SDN.Use"
        " on the bridges",
        _may_create,
        frozenset({"newid", "pool"}),
    ),
)
