"""Checks of the migration target that VMs and containers share."""

from __future__ import annotations

from quorate.api.operations.nodes.guest.common import host_of, refusing
from quorate.api.operations.nodes.storage.access import authorize
from quorate.config.availability.ha import resource_id
from quorate.guests.core.managed import find_managed
from quorate.guests.migration.disks import parse_map
from quorate.ha.moves import MovePlanner, MovePreview
from quorate.ha.store import HaStore
from quorate.schema import VERIFICATION_FAILED, ApiError, Context
from quorate.storage.access import Access


def storage_map(ctx: Context, parameter: str, text: str | None) -> dict[str, str]:
    """Parse a map of storages, and authorize allocating on each target. Raises ApiError."""
    try:
        mapping = parse_map(text or "1")
    except ValueError as err:
        raise ApiError(400, VERIFICATION_FAILED, {parameter: f"failed to parse storage map: {err}"}) from err
    for storage in mapping.values():
        authorize(ctx, storage, Access.ALLOCATE)
    return mapping


def ha_previews(ctx: Context, kind: str, vmid: str, nodes: list[str]) -> dict[str, MovePreview]:
    """Return what the HA rules mean for a move to each node; nothing for a guest that HA does not manage."""
    with refusing():
        managed = find_managed(host_of(ctx), kind, int(vmid))
    if managed is None:
        return {}
    store = HaStore(host_of(ctx))
    planner = MovePlanner(store.config(), store.manager(), store.members(), store.owners())
    return {node: planner.preview(managed.sid, node) for node in nodes}


def ha_blockers(preview: MovePreview | None, kind: str, vmid: int) -> list[dict[str, str]]:
    """Return the ``blocking-ha-resources`` of one node."""
    if preview is None:
        return []
    blocking = [{"sid": sid, "cause": "resource-affinity"} for sid in preview.blocking]
    if preview.forbidden_by is not None:
        blocking.append({"sid": resource_id(kind, vmid), "cause": "node-affinity"})
    return blocking
