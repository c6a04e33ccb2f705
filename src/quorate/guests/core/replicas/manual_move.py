"""Fits the config of a guest that an administrator has moved from a dead node to its replica with ``mv``."""

from __future__ import annotations

from collections.abc import Callable

from quorate.base.errors import raising
from quorate.config.guest import GuestFile
from quorate.guests.core import recovery_notes
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.errors import GuestError
from quorate.guests.core.replicas.failover import fit_to_replica
from quorate.guests.core.replicas.jobs import job_to
from quorate.guests.core.replicas.records import forget_replica, read_replica
from quorate.guests.core.replicas.risk import is_online
from quorate.node.host import Host
from quorate.storage.names import StorageError


def moved_from(host: Host, vmid: int) -> str | None:
    """Return the offline node from which a guest has come here without a recovery. Raises CfsError."""
    job = job_to(host, vmid, host.node)
    if job is None or job.source is None or job.source == host.node or is_online(host.cfs, job.source):
        return None
    is_recovered = recovery_notes.read_note(host.cfs, vmid, job.source) is not None
    return None if is_recovered or read_replica(host.cfs, job) is None else job.source


def fit_moved(config: ConfigStore, file: GuestFile, report: Callable[[str], None]) -> None:
    """Change and write ``file``, once. Hold the config's lock. Raises CfsError, GuestError."""
    host = config.host
    if file.current.values.get("lock") != "migrate" and (source := moved_from(host, config.vmid)):
        with raising(GuestError, StorageError):
            losses = fit_to_replica(host, file, source, host.node)
        for loss in losses:
            report(loss)
        config.write(file)
        forget_replica(host.cfs, config.vmid, host.node)
