"""``remote_migrate`` of both guest types, which sends a guest to another cluster."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from quorate.api.operations.nodes.guest.common import GuestApi, bandwidth_limit, refusing, require_privilege
from quorate.api.operations.nodes.guest.creation import destroy_in_task
from quorate.base.settings import API_PORT
from quorate.guests.core.bandwidth import allowed_speed
from quorate.guests.migration.addresses import Usual
from quorate.guests.migration.disks import parse_map
from quorate.guests.workflows.registry import load_guest
from quorate.schema import (
    VERIFICATION_FAILED,
    ApiError,
    Boolean,
    Context,
    Integer,
    Operation,
    Parameter,
    PropertyString,
    String,
)
from quorate.schema.patterns import SHA256_FINGERPRINT, Pattern
from quorate.tasks import Upid, start_worker

_TOKEN_PREFIX: Final = "PVEAPIToken="
_TASK_TYPES: Final = {"qemu": "qmigrate", "lxc": "vzmigrate"}


def declare(api: GuestApi, parameters: Mapping[str, Parameter]) -> Operation:
    """``parameters``: the type's own; ``bwlimit`` and ``online`` at least."""
    return api.declare(
        "remote_migrate_vm",
        f"Migrate a {api.noun} to another quorate cluster. Snapshots and unused disks stay behind. The API"
        " token needs Sys.Incoming on /, VM.Allocate on the new ID, Datastore.AllocateSpace on the storages"
        " and SDN.Use on the bridges. 'delete' also needs VM.Allocate here.",
        partial(_migrate, api),
        {**_COMMON, **parameters},
    )


def _migrate(
    api: GuestApi, ctx: Context, node: str, vmid: str, target_endpoint: dict[str, Any], **values: Any
) -> str:
    from quorate.api.operations.sites.guests import unless_blocked
    from quorate.firewall.temporary import allow_server
    from quorate.sites.kinds.table import KINDS
    from quorate.sites.remote.source import Migration, Request

    if deletes := values.get("delete", False):
        require_privilege(ctx, f"/vms/{vmid}", "VM.Allocate")
    host, limit = api.checked_host(ctx, vmid, quorum=True), values.get("bwlimit")
    request = Request(
        target_vmid=int(values.get("target_vmid", vmid)),
        host=target_endpoint["host"],
        port=target_endpoint.get("port", API_PORT),
        token=_TOKEN_PREFIX + target_endpoint["apitoken"].removeprefix(_TOKEN_PREFIX),
        fingerprint=target_endpoint.get("fingerprint"),
        storages=_map("target-storage", values["target_storage"]),
        bridges=_map("target-bridge", values["target_bridge"]),
        may_run=values.get("online" if KINDS[api.kind].moves_live else "restart", False),
        deletes=deletes,
        bwlimit=allowed_speed(
            limit, [], Usual.of(host).speeds, free=bandwidth_limit(ctx, limit).unrestricted
        ),
        timeout=values.get("timeout"),
    )
    allow_server(host, request.host)
    with refusing():
        migration = Migration(guest := load_guest(host, int(vmid)), request)
        plan = unless_blocked(ctx, migration.plan())

    def destroy() -> None:
        options = {"purge": True, "unreferenced": False, "force": False, "skiplock": True}
        destroy_in_task(ctx, guest, confirm=lambda: None, stop=lambda: None, **options)

    def work(upid: Upid) -> None:
        for effect in (each for each in plan.effects if each.subject == "note"):
            host.out.warning(effect.text)
        migration.run(str(upid), destroy)

    return str(start_worker(_TASK_TYPES[api.kind], vmid, ctx.user, work, ctx.settings))


def _map(name: str, text: str) -> dict[str, str]:
    try:
        return parse_map(text)
    except ValueError as err:
        raise ApiError(
            400, VERIFICATION_FAILED, {name: str(err).replace("storage ID", name.removeprefix("target-"))}
        ) from err


def _map_of(what: str) -> String:
    return String(
        description=f"One {what}, SOURCE:TARGET pairs, or '1' for the same names.", joins_items=True
    )


_COMMON: Final[Mapping[str, Parameter]] = {
    "target-vmid": String(description="Its ID there. Default: the same.", format="pve-vmid", optional=True),
    "target-endpoint": PropertyString(
        description="The node of the other cluster that gets the guest.",
        keys={
            "host": String(description="Its name or address.", format="address"),
            "port": Integer(description="Of its API.", minimum=1, maximum=65535, optional=True),
            "apitoken": String(
                description="PVEAPIToken=USER@REALM!TOKEN=SECRET",
                pattern=Pattern(r"[!-~]{1,512}", "an API token: PVEAPIToken=USER@REALM!TOKEN=SECRET"),
            ),
            "fingerprint": String(
                description="Of its certificate, unless a trusted CA has signed that.",
                pattern=SHA256_FINGERPRINT,
                optional=True,
            ),
        },
    ),
    "target-storage": _map_of("storage"),
    "target-bridge": _map_of("bridge"),
    "delete": Boolean(
        description="Destroy the guest here afterwards, instead of keeping it stopped and locked.",
        default=False,
        optional=True,
    ),
}
