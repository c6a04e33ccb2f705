"""Creates, changes and deletes replication jobs. Functions raise ReplicationError or CfsError."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from typing import Final

from quorate.cfs.guest_locks import guests_locked_by
from quorate.cfs.guest_records.loose_volumes import FORMER
from quorate.cfs.peers import proxmox_nodes
from quorate.config.lines import encode
from quorate.config.replication import Job, has_section, load_jobs, remove_job, set_job
from quorate.config.sections import SectionFile
from quorate.config.sites.records import STANDBY_LOCK
from quorate.guests.core.replicas import plan
from quorate.guests.core.replicas.errors import ReplicationError
from quorate.guests.core.replicas.jobs import await_removal, editing
from quorate.guests.core.replicas.marks import clear_marks
from quorate.guests.core.replicas.outliving import record_kept_replica
from quorate.guests.core.replicas.records import forget_replica
from quorate.guests.core.replicas.state import update_state
from quorate.guests.core.replicas.volumes import check_sendable, replicated_volumes, suits_proxmox
from quorate.guests.replication.status import read_status
from quorate.node.files import check_digest
from quorate.node.host import Host
from quorate.schema.calendar import parse_schedule
from quorate.storage.names import StorageError
from quorate.storage.storages import Storages

DELETABLE: Final = ("comment", "disable", "keep_lost", "max_loss", "rate", "schedule", "source", "remove_job")


def create_job(host: Host, job_id: str, target: str, values: Mapping[str, object]) -> None:
    """Add a job. Also raises StorageError if the target cannot use one of the guest's storages."""
    vmid = int(job_id.partition("-")[0])
    if pending := await_removal(
        host, lambda job: job.guest == vmid and (job.id == job_id or job.target == target)
    ):
        raise ReplicationError(pending)
    with editing(host) as file:
        owner = check_new_job(host, file, job_id, target)
        _check_source(values.get("source"), vmid, owner)
        forget_replica(host.cfs, vmid, target)
        if not any(job.guest == vmid for job in load_jobs(file.to_text())):
            clear_marks(host.cfs, vmid)  # a job that was deleted with --force leaves its marks
        set_job(file, job_id, {**values, "target": target, "source": owner})
        _check_max_loss(host, _existing(file, job_id))


def check_new_job(host: Host, file: SectionFile, job_id: str, target: str) -> str:
    """Raise as `create_job` does unless the job can be added to ``file``. Return its guest's node."""
    vmid = int(job_id.partition("-")[0])
    guest = host.cfs.guests_fresh().get(vmid)
    if guest is None:
        raise ReplicationError(f"Guest '{vmid}' does not exist.")
    if guests_locked_by(host.cfs, STANDBY_LOCK, [vmid]):
        raise ReplicationError(
            f"guest {vmid} is the standby of another site's guest: add the job after a takeover"
        )
    if target not in {*host.cfs.members().nodes, host.node}:
        raise ReplicationError(f"Target '{target}' does not exist.")
    if target == guest.node:
        raise ReplicationError("Source and target must not be identical")
    selection = replicated_volumes(host, vmid)
    if not (volumes := selection.volumes):
        raise ReplicationError("No replicatable volumes found")
    proxmox = proxmox_nodes(host.cfs) & {guest.node, target}
    if proxmox and not suits_proxmox(Storages(host), selection, guest.node):
        raise ReplicationError(
            f"node '{min(proxmox)}' runs Proxmox VE, which replicates only volumes on ZFS: move the"
            " guest's volumes there, or choose another node"
        )
    if guest.node == host.node and selection.method == "snapshot":
        with suppress(StorageError):  # the first run reports a storage that is down
            check_sendable(host, volumes)
    if has_section(file, job_id):
        raise ReplicationError(f"replication job '{job_id}' already exists")
    others = plan.after_move((job for job in load_jobs(file.to_text()) if job.guest == vmid), guest.node)
    if any(job.target == target for job in others):
        raise ReplicationError(
            f"replication job for guest '{vmid}' to target 'local/{target}' already exists"
        )
    for volume in volumes:
        Storages(host).storage(volume.partition(":")[0], target)
    return guest.node


def update_job(
    host: Host, job_id: str, values: Mapping[str, object], delete: Sequence[str], digest: str | None
) -> None:
    for key in delete:
        if key not in DELETABLE:
            raise ReplicationError(
                f"unable to delete option '{key}': only {', '.join(DELETABLE)} can be deleted"
            )
        if key in values:
            raise ReplicationError(f"cannot set and delete option '{key}' at the same time")
    with editing(host) as file:
        check_digest(encode(file.to_text()), digest)
        job = _existing(file, job_id)
        guest = host.cfs.guests_fresh().get(job.guest)
        changes = {**dict.fromkeys(delete), **values}
        if guest is not None and changes.get("source", job.source) != job.source:
            # A wrong source would make the next run take the guest for one that failed over
            _check_source(changes["source"], job.guest, guest.node)
            if job.target == guest.node:
                raise ReplicationError(
                    f"job '{job_id}' has not followed its guest yet: try again in a minute"
                )
        set_job(file, job_id, changes)
        changed = _existing(file, job_id)
        if (changed.schedule, changed.max_loss) != (job.schedule, job.max_loss):
            _check_max_loss(host, changed)


def delete_job(host: Host, job_id: str, *, keep: bool, force: bool) -> bool:
    """Mark a job for removal by its guest's node; return False if it was removed at once instead."""
    with editing(host) as file:
        job = next((job for job in load_jobs(file.to_text()) if job.id == job_id), None)
        if job is None and not has_section(file, job_id):
            raise ReplicationError(f"no such job '{job_id}': it does not exist")
        guest = host.cfs.guests_fresh().get(job.guest) if job is not None else None
        has_owner = guest is not None and guest.node in {*host.cfs.members().nodes, host.node}
        if job is not None and (keep or force or not has_owner):
            record_kept_replica(host.cfs, job, "" if guest else FORMER)
        if has_owner and not force:
            set_job(file, job_id, {"remove_job": "local" if keep else "full"})
            return True
        if job is not None:
            forget_replica(host.cfs, job.guest, job.target)
        remove_job(file, job_id)
        return False


def schedule_now(host: Host, job_id: str) -> None:
    """Make a job of this node due."""
    job = next((status.job for status in read_status(host) if status.job.id == job_id), None)
    if job is None:
        raise ReplicationError(f"no such replication job '{job_id}' on node '{host.node}'")
    if not plan.is_active(job):
        raise ReplicationError(f"job '{job_id}' is disabled")
    update_state(host.settings, job, lambda state: replace(state, last_try=0))


def _existing(file: SectionFile, job_id: str) -> Job:
    for job in load_jobs(file.to_text()):
        if job.id == job_id:
            return job
    raise ReplicationError(f"no such job '{job_id}'")


def _check_max_loss(host: Host, job: Job) -> None:
    """Refuse a limit that a healthy job exceeds. 0 allows only recoveries without any loss, on purpose."""
    if not job.max_loss or plan.schedule_problem(job):
        return
    gap = parse_schedule(job.schedule).longest_gap(datetime.fromtimestamp(host.clock.now(), UTC).date())
    if gap > job.max_loss:
        raise ReplicationError(
            f"the schedule '{job.schedule}' leaves up to {gap} s between runs, but max_loss is"
            f" {job.max_loss} s, so HA could leave the guest down although the job works. Choose a denser"
            " schedule, or a higher max_loss"
        )


def _check_source(source: object, vmid: int, owner: str) -> None:
    if source not in (None, owner):
        raise ReplicationError(f"Source '{source}' does not match current node of guest '{vmid}' ({owner})")
