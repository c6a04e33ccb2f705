"""Permission checks that the operations of backup and restore share."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from quorate.api.dispatch.caller import Caller
from quorate.api.operations.nodes.storage.access import authorize
from quorate.backup.restic.store import StoredBackup
from quorate.node.host import Host
from quorate.schema import ApiError, Context
from quorate.schema.permissions import ROOT
from quorate.storage.access import Access
from quorate.storage.names import parse_name, parse_volume_id
from quorate.storage.storages import Storages
from quorate.storage.traits import traits_of


def resolve_archive(ctx: Context, archive: str, vmid: int | None = None) -> Path | StoredBackup | None:
    """Authorize the caller for a volume ID or a path, and return the backup; None for ``-`` (stdin).

    With VM.Backup on ``vmid``, a guest's own archives need no privilege on their storage. Raises ApiError,
    StorageError.
    """
    if archive == "-" or ":" not in archive.partition("/")[0]:
        authorize(ctx, archive, Access.HOST)
        return None if archive == "-" else Path(archive).absolute()
    storage, name = parse_volume_id(archive)
    volume = parse_name(name) if name.startswith("backup/") else None
    is_own = volume is not None and vmid is not None and volume.owner == vmid
    if ctx.user != ROOT and not (is_own and Caller.of(ctx).may(f"/vms/{vmid}", "VM.Backup")):
        authorize(ctx, archive, Access.READ)
    if volume is None:
        raise ApiError(
            500, f"volume '{archive}' is not a backup: see 'pvesm list {storage} --content backup'"
        )
    storages = Storages(Host(settings=ctx.settings, node=ctx.node))
    if traits_of(storages.storage(storage).kind).is_repository:
        return StoredBackup(repository := storages.repository(storage), repository.find(volume.file))
    storages.info(archive)
    return Path(storages.path(archive))


def require(ctx: Context, path: str, *privileges: str) -> None:
    """Raise ApiError 403 unless the caller has one of the privileges."""
    if ctx.user != ROOT and not Caller.of(ctx).may(path, *privileges):
        raise ApiError(403, f"Permission check failed ({path}, {'|'.join(privileges)})")


def require_options(ctx: Context, values: Mapping[str, Any]) -> None:
    """Check the privileges that single options need, in a run and in a job alike."""
    if values.keys() & {"bwlimit", "ionice", "performance"}:
        require(ctx, "/", "Sys.Modify")
    if storage := values.get("fleecing", {}).get("storage"):
        authorize(ctx, storage, Access.ALLOCATE)
