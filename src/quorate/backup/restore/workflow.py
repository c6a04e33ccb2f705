"""The restore of one guest, for the API, both recoveries and restore tests."""

from __future__ import annotations

from typing import Final

from quorate.backup.errors import BackupError
from quorate.backup.interface import Backup
from quorate.backup.restore.identity import restore_identity
from quorate.backup.restore.interface import Authority, GuestType, RestoreOptions
from quorate.cfs.sites.rewinds import rewinding
from quorate.guests.core.config.reader import ConfigReader
from quorate.guests.core.replicas.entries import entries
from quorate.guests.core.replicas.lock import guest_lock
from quorate.guests.core.replicas.volume_changes import warn_if_not_replicable
from quorate.node.host import Host

REPLICATION_TIMEOUT: Final = 60.0
"""Seconds to wait for a replication run of the guest that is replaced."""


def restore_guest(
    host: Host, kind: str, vmid: int, archive: Backup, options: RestoreOptions, authority: Authority
) -> None:
    """Restore a backup as guest ``vmid`` of this node.

    Raises QuorateError. An existing guest is unchanged until all new volumes are complete.
    """
    check_live(kind, archive, options)
    steps = guest_type(kind)

    def read_disks() -> set[str]:
        values = ConfigReader(host, vmid, kind).read().current.values
        return {entry.volume for entry in entries(values) if entry.is_attached}

    with guest_lock(host, vmid, REPLICATION_TIMEOUT), rewinding(host.cfs, vmid, read_disks):
        is_template = steps.restore(host, vmid, archive, options, authority)
    if options.isolate is None:
        restore_identity(host, vmid, archive, options, authority)
    warn_if_not_replicable(host, vmid)
    if is_template:
        steps.make_template(host, vmid)


def live_obstacle(kind: str, archive: Backup) -> str | None:
    """Return why a backup cannot be restored live; None if it can. No I/O."""
    if not guest_type(kind).can_restore_live():
        return "only a VM can be restored live"
    if not archive.name or not archive.store.capabilities.has_random_access:
        return (
            "an archive can only be read from its start to its end, so no VM can run from it: restore it"
            " without 'live-restore'. That option needs a restic repository or a Backup Server"
        )
    return None


def check_live(kind: str, archive: Backup, options: RestoreOptions) -> None:
    """Raise BackupError if the options ask for a live restore that is not possible."""
    if options.live and (obstacle := live_obstacle(kind, archive)):
        raise BackupError(obstacle)


def guest_type(kind: str) -> GuestType:
    """Import the type on first use: a command that restores one must not pay for the other."""
    return {"qemu": _vm, "lxc": _container}[kind]()


def _vm() -> GuestType:
    from quorate.backup.restore import vm

    return vm


def _container() -> GuestType:
    from quorate.backup.restore import container

    return container
