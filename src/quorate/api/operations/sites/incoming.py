"""``/cluster/sites/incoming``: what another cluster's ``remote_migrate`` calls on its target node."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from quorate.api.dispatch.caller import Caller
from quorate.api.operations.cluster.replication import host_of
from quorate.api.operations.nodes.guest.common import require_privilege
from quorate.api.operations.nodes.guest.creation import destroy_in_task
from quorate.api.operations.nodes.guest.network_rights import require_networks
from quorate.base.json_text import parse_json
from quorate.cfs.log import record
from quorate.cfs.sites.store import read_sites
from quorate.config.sites.records import Site
from quorate.guests.migration.disks import DEFAULT, parse_map
from quorate.schema import (
    VERIFICATION_FAILED,
    And,
    ApiError,
    Boolean,
    Check,
    Context,
    Operation,
    Plan,
    String,
)
from quorate.schema.patterns import Pattern
from quorate.schema.permissions import ROOT
from quorate.schema.plans import sentence
from quorate.schema.properties import properties
from quorate.tasks import start_worker

if TYPE_CHECKING:
    from quorate.guests.core.guest import Guest
    from quorate.sites.description import Description


def _accept(ctx: Context, vmid: str, link: str, key_digest: str, guest: str, **maps: str) -> None:
    from quorate.sites import protection
    from quorate.sites.connection import MALFORMED
    from quorate.sites.description import accept, nics_of
    from quorate.sites.remote import ending, target

    host, storages, bridges = host_of(ctx), maps["target_storage"], maps["target_bridge"]
    try:
        description = accept(parse_json(guest))
        _authorize(ctx, description, parse_map(storages), parse_map(bridges))
    except MALFORMED as err:
        raise ApiError(400, VERIFICATION_FAILED, {"guest": f"invalid, or not all mapped: {err}"}) from err
    site = Site(
        name=ending.site_name(int(vmid)),
        id=link,
        target_storage=storages,
        target_bridge=bridges,
        keep="keep-last=0",
        allows_privileged=description.is_privileged,
        migration={"user": ctx.user, "time": int(host.clock.now()), "nics": nics_of(description.options)},
    )
    found = target.blockers(host, int(vmid), site, description, maps["shared"].split(","))
    plan = Plan(blockers=(*protection.old_nodes(host), *map(sentence, dict.fromkeys(found))))
    ctx.review(lambda: plan)
    if plan.blockers:  # on one line, since the source reads the response's status line
        raise ApiError(500, " ".join(plan.blockers))
    target.accept(host, int(vmid), site, description.kind, key_digest)
    record(ctx.settings, f"accepts guest {vmid} from another cluster", user=ctx.user)


def _authorize(
    ctx: Context, description: Description, storages: Mapping[str, str], bridges: Mapping[str, str]
) -> None:
    """The maps bound what later runs can use. Also raises LookupError and ValueError."""
    from quorate.sites.description import nics_of

    if not storages or DEFAULT in (*storages, *bridges):
        raise ValueError("the maps must name each storage and bridge")
    for storage in storages.values():
        require_privilege(ctx, f"/storage/{storage}", "Datastore.AllocateSpace")
    for nic in (properties(each, "") for each in nics_of(description.options).values()):
        if "bridge" in nic:
            require_networks(ctx, {**nic, "bridge": bridges[nic["bridge"]]})
    if description.is_privileged and ctx.user != ROOT and not Caller.of(ctx).may("/", "Sys.Modify"):
        raise ApiError(403, "Permission check failed (/, Sys.Modify): the container is privileged")


def _take(ctx: Context, vmid: str) -> str:
    from quorate.sites.remote import target

    if _own_site(ctx, vmid) is None:
        raise ApiError(500, f"no migration of yours brings guest {vmid}")
    host = host_of(ctx)
    return str(
        start_worker("sitetakeover", vmid, ctx.user, lambda _: target.take(host, int(vmid)), ctx.settings)
    )


def _end(ctx: Context, vmid: str, link: str, discard: bool = False) -> None:
    from quorate.sites.remote import ending

    def destroy(guest: Guest) -> None:
        destroy_in_task(ctx, guest, purge=False, unreferenced=False, force=False, confirm=lambda: None)

    if (site := _own_site(ctx, vmid)) is not None and site.id == link:
        ending.end_at_target(host_of(ctx), int(vmid), site, destroy if discard else None)


def _own_site(ctx: Context, vmid: str) -> Site | None:
    from quorate.sites.remote.ending import site_name

    site = read_sites(host_of(ctx).cfs).get(site_name(int(vmid)))
    return site if site is not None and site.migration.get("user") == ctx.user else None


def _text(description: str, length: int = 8192) -> String:
    return String(description=description, max_length=length)


_PATH: Final = "/cluster/sites/incoming"
_INTERNAL: Final = "Called by another cluster's remote_migrate; do not use it manually."
_VMID: Final = String(description="The guest's ID here.", format="pve-vmid")
_LINK: Final = String(description="The migration's ID.", pattern=Pattern("[0-9a-f]{32}", "32 hex digits"))
_MAY_SEND: Final = And(Check("/", ("Sys.Incoming",)), Check("/vms/{vmid}", ("VM.Allocate",)))

OPERATIONS: Final = [
    Operation(
        method="POST",
        path=_PATH,
        name="accept_incoming",
        description=f"Reserve an ID on this node, and accept a link for that one guest. {_INTERNAL}",
        handler=_accept,
        planned=True,
        parameters={
            "vmid": _VMID,
            "link": _LINK,
            "key-digest": String(
                description="Of the link's key.", pattern=Pattern("[0-9a-f]{64}", "a SHA-256")
            ),
            "guest": _text("Its options and disks, as JSON.", 256 << 10),
            "target-storage": _text("SOURCE:TARGET for each storage."),
            "target-bridge": _text("SOURCE:TARGET for each bridge."),
            "shared": _text("The identities of the source's shared storages.", 32 << 10),
        },
        permission=_MAY_SEND,
        protected=True,
    ),
    Operation(
        method="PUT",
        path=f"{_PATH}/{{vmid}}",
        name="take_incoming",
        description=f"Take over the guest, whose copy is complete. {_INTERNAL}",
        handler=_take,
        parameters={"vmid": _VMID},
        returns=String(description="The task's ID."),
        permission=_MAY_SEND,
        protected=True,
    ),
    Operation(
        method="DELETE",
        path=f"{_PATH}/{{vmid}}",
        name="end_incoming",
        description=f"End the migration's link. {_INTERNAL}",
        handler=_end,
        parameters={
            "vmid": _VMID,
            "link": _LINK,
            "discard": Boolean(description="The guest stays at the source: destroy its copy.", optional=True),
        },
        permission=_MAY_SEND,
        protected=True,
    ),
]
