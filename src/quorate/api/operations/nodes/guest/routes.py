"""The operations that both guest types have: one route, permission and result for each.

A type adds its description, its handler and its own parameters with `GuestApi.declare`.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.schema import NULL, And, Check, Method, Named, Parameter, String
from quorate.schema.permissions import Rights, Rule, Values

UPID: Final = String(description="Identifier of the task.")


class Route(NamedTuple):
    """``path``: below that of the guest."""

    method: Method
    path: str
    permission: Rule
    returns: Parameter = UPID
    protected: bool = True
    proxyto_node: bool = True
    planned: bool = False


def on_guest(*privileges: str) -> Check:
    """Require one of the privileges on the guest."""
    return Check("/vms/{vmid}", privileges)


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
_SNAPSHOT: Final = "/snapshot/{snapname}"

ROUTES: Final = {
    "destroy": Route("DELETE", "", on_guest("VM.Allocate"), planned=True),
    "vm_pending": Route("GET", "/pending", on_guest("VM.Audit"), protected=False),
    "resize_vm": Route("PUT", "/resize", on_guest("VM.Config.Disk")),
    "vm_feature": Route("GET", "/feature", on_guest("VM.Audit")),
    "clone_vm": Route("POST", "/clone", MAY_CLONE),
    "template": Route("POST", "/template", on_guest("VM.Allocate"), planned=True),
    "migrate_vm_precondition": Route("GET", "/migrate", on_guest("VM.Migrate")),
    "migrate_vm": Route("POST", "/migrate", on_guest("VM.Migrate"), planned=True),
    "remote_migrate_vm": Route("POST", "/remote_migrate", on_guest("VM.Migrate"), planned=True),
    "snapshot": Route("POST", "/snapshot", on_guest("VM.Snapshot")),
    "delsnapshot": Route("DELETE", _SNAPSHOT, on_guest("VM.Snapshot"), planned=True),
    "rollback": Route(
        "POST", f"{_SNAPSHOT}/rollback", on_guest("VM.Snapshot", "VM.Snapshot.Rollback"), planned=True
    ),
    "update_snapshot_config": Route("PUT", f"{_SNAPSHOT}/config", on_guest("VM.Snapshot"), NULL),
    **{
        name: Route("POST", f"/{name}", on_guest("VM.Console"), proxyto_node=False)
        for name in ("termproxy", "vncproxy")
    },
    **{
        f"vm_{name}": Route(
            "POST", f"/status/{name}", on_guest("VM.PowerMgmt"), planned=name not in ("start", "resume")
        )
        for name in ("start", "stop", "shutdown", "reboot", "reset", "suspend", "resume")
    },
}
"""By the operation's name."""
