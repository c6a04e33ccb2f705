"""Records when a VMID passes to another guest (`config.backup.owners`). Raises CfsError, OSError."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence

from quorate.access.directory import directory_of
from quorate.api.dispatch.caller import Caller
from quorate.cfs.client import Cfs
from quorate.config.backup import owners
from quorate.config.backup.status import origin_path, status_path
from quorate.schema import Context
from quorate.storage.archive_names import parse_backup_name


def record_claim(ctx: Context, vmid: int) -> None:
    """Call before a new guest joins its pool, which gives the caller privileges on a VMID of their choice."""
    if not Caller.of(ctx).may(f"/vms/{vmid}", "VM.Backup"):
        _change(ctx, vmid, lambda periods: owners.after_claim(periods, int(time.time())))


def record_destroy(ctx: Context, vmid: int) -> None:
    """Call while the guest still has its pool and its backup status."""
    cfs, users = Cfs(ctx.settings), directory_of(ctx.settings).users
    pools = tuple(name for name, pool in users.pools.items() if str(vmid) in pool.vms)
    has_backups, now = cfs.exists(status_path(vmid)) or cfs.exists(origin_path(vmid)), int(time.time())
    _change(ctx, vmid, lambda periods: owners.after_destroy(periods, now, pools, has_backups=has_backups))


def record_release(ctx: Context, vmid: int) -> None:
    """Call once a destroyed guest's ACLs and pool membership are gone."""
    _change(ctx, vmid, owners.after_release)


def record_restore(ctx: Context, vmid: int, archive: str) -> None:
    """Call after a restore to a free VMID. ``archive``: a volume ID or a path."""
    name = parse_backup_name(archive.rpartition("/")[2])
    if name is not None and name.vmid == vmid and name.started is not None:
        _change(ctx, vmid, lambda periods: owners.after_restore(periods, name.time))


def forget_pool(ctx: Context, pool: str) -> None:
    """Keep a later pool with this name from inheriting the backups of this one's guests."""
    for path in (ctx.settings.mountpoint / owners.DIRECTORY).glob("*.json"):
        if path.stem.isdecimal():
            _change(ctx, int(path.stem), lambda periods: owners.without_pool(periods, pool))


def _change(
    ctx: Context, vmid: int, change: Callable[[Sequence[owners.Period]], list[owners.Period]]
) -> None:
    cfs, directory, path = Cfs(ctx.settings), directory_of(ctx.settings), owners.owners_path(vmid)
    if change(before := directory.backup_periods(vmid)) == before:
        return
    with cfs.lock(f"backup-owners-{vmid}"):
        if after := change(directory.backup_periods(vmid)):
            cfs.make_directory(owners.DIRECTORY)
            cfs.write(path, owners.format_periods(after, cfs.read(path) if cfs.exists(path) else b""))
        else:
            cfs.remove(path)
