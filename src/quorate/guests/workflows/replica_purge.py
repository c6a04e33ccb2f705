"""Deletes the replicas of a guest that is being destroyed."""

from __future__ import annotations

from contextlib import closing, nullcontext
from dataclasses import replace
from typing import Final

from quorate.cfs.guest_records.loose_volumes import forget_loose
from quorate.config.replication import Job
from quorate.guests.core.replicas.errors import ReplicationError
from quorate.guests.core.replicas.jobs import jobs_of
from quorate.guests.core.replicas.lock import guest_lock
from quorate.guests.core.replicas.outliving import record_kept_replica, record_remains
from quorate.guests.core.replicas.records import forget_replica
from quorate.guests.core.replicas.risk import is_online
from quorate.guests.core.replicas.state import States, set_guest_state
from quorate.guests.core.replicas.volume_changes import forget_released, released_names
from quorate.guests.core.volumes.ownership import older_volumes
from quorate.guests.replication.handover import repair_direction
from quorate.guests.replication.network import find_peer, replication_network
from quorate.guests.replication.run import FAILURES, Runner
from quorate.guests.workflows.registry import load_guest
from quorate.node.host import Host

RUN_TIMEOUT: Final = 60.0
"""Seconds to wait for a running job. One that waits for the config lock gives way."""


def purge_replicas(host: Host, vmid: int, *, has_lock: bool = False) -> None:
    """Call once the guest's own volumes are gone. A replica that cannot be deleted is a warning.

    ``has_lock``: the caller already keeps the jobs from running.
    """
    try:
        if not jobs_of(host.cfs, vmid):
            return
        with nullcontext() if has_lock else guest_lock(host, vmid, RUN_TIMEOUT):
            released = released_names(host, vmid)
            for job in repair_direction(host, vmid):
                _purge(host, job, released)
                forget_released(host, vmid, job.target)
            set_guest_state(host.settings, vmid, {})
    except FAILURES as err:
        record_remains(host.cfs, vmid)
        host.out.warning(f"the replicas of guest {vmid} stay ({err}): delete them with 'pvesm free'")


def _purge(host: Host, job: Job, released: set[str]) -> None:
    """``released``: the guest's deleted volumes, which the replica's record no longer lists."""
    try:
        volumes = record_kept_replica(host.cfs, job)  # until they are known to be deleted
        if job.remove_job == "local":
            raise ReplicationError("the job was deleted with --keep")
        if not is_online(host.cfs, job.target):
            raise ReplicationError("the node is offline")
        forget_replica(host.cfs, job.guest, job.target)
        guest = load_guest(host, job.guest)
        with closing(Runner(host, guest)) as runner:
            peer = find_peer(host, job.target, replication_network(host))
            method = "bitmap" if guest.kind == "qemu" else States(host.settings).of(job).method
            runner.remove_data(host, job.id, method or "bitmap", peer)
        older = {each.volid for each in older_volumes(replace(host, node=job.target), job.guest)}
        forget_loose(host.cfs, job.guest, job.target, *volumes, *(released - older))
    except FAILURES as err:
        host.out.warning(
            f"the replica of job {job.id} stays on node '{job.target}' ({err}): delete it there with"
            " 'pvesm free'"
        )
