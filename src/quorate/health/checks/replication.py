"""Checks the replication jobs of this node's guests, and the replicas that it holds, for ``pvecm doctor``."""

from __future__ import annotations

import shlex
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress

from quorate.base.units import age_text
from quorate.cfs.sites.store import SERIAL
from quorate.config.replication import FILE, file_problems
from quorate.guests.core.replicas import plan
from quorate.guests.core.replicas.jobs import read_file, read_jobs
from quorate.guests.core.replicas.lost_expiry import expiry_of
from quorate.guests.core.replicas.lost_writes import LostDisk, list_lost
from quorate.guests.core.replicas.records import read_replica
from quorate.guests.core.replicas.risk import read_risk
from quorate.guests.core.volumes.ownership import older_finder
from quorate.guests.replication.status import JobStatus, read_status, why_overdue
from quorate.health.doctor.advice import Destructive, manual
from quorate.health.doctor.problems import Kind
from quorate.health.doctor.trouble import CLUSTER, Trouble
from quorate.node.host import Host
from quorate.storage.driver import Driver
from quorate.storage.location import Directory, File
from quorate.storage.names import LOST_COPY, StorageError, parse_volume_id
from quorate.storage.replicas.alterations import find_alteration
from quorate.storage.storages import Storages
from quorate.storage.traits import traits_of


def check_replication(host: Host) -> list[Trouble]:
    """Return the problems of the replication config and jobs. Raises CfsError."""
    jobs = read_jobs(host.cfs)
    troubles = [
        Trouble(Kind.REPLICATION_CONFIG, problem, (f"editor /etc/pve/{FILE}",), CLUSTER)
        for problem in file_problems(read_file(host.cfs).to_text())
    ]
    if not jobs:
        return troubles
    guests, members = host.cfs.guests(), host.cfs.members().nodes
    troubles += [
        Trouble(
            Kind.REPLICATION_ORPHANED,
            f"guest {job.guest} of job {job.id} does not exist",
            (f"pvesr delete {job.id} --keep",),
            f"guest/{job.guest}",
        )
        for job in jobs
        if job.guest not in guests
    ]
    for status in read_status(host):
        job = status.job
        if job.target not in members and not job.remove_job:
            evidence = f"the target '{job.target}' of job {job.id} is not a member of the cluster"
            troubles.append(
                Trouble(
                    Kind.REPLICATION_ORPHANED,
                    evidence,
                    (f"pvesr delete {job.id} --keep",),
                    f"guest/{job.guest}",
                )
            )
        else:
            troubles += _check_job(host, status)
    return troubles


def check_replicas(host: Host) -> list[Trouble]:
    """Report the recorded volumes that this node lacks. Blocks on a hanging storage. Raises CfsError."""
    jobs = [job for job in read_jobs(host.cfs) if job.target == host.node]
    replicas = filter(None, (read_replica(host.cfs, job) for job in jobs))
    suspects = absent_volumes(host, (volid for replica in replicas for volid in replica.volumes))
    absent = absent_volumes(host, suspects)  # again, as is the record: a run may have been replacing them
    return [
        Trouble(
            Kind.REPLICA_MISSING,
            f"job {job.id}: '{min(missing)}' {absent[min(missing)]}",
            ("pvesm status", f"{guest.node}# pvesr schedule-now {job.id}  # if it was deleted or changed"),
            f"guest/{job.guest}",
        )
        for job in jobs
        if (replica := read_replica(host.cfs, job)) and (missing := absent.keys() & replica.volumes)
        if (guest := host.cfs.guests().get(job.guest)) and guest.node != host.node
    ]


def absent_volumes(host: Host, volids: Iterable[str]) -> dict[str, str]:
    """Return the missing or altered volumes, each with what happened to it. Activates nothing."""
    storages, absent, errors = Storages(host), {}, dict[str, str]()
    listings: dict[str, set[str]] = {}
    for volid in volids:
        with suppress(StorageError):  # a disabled or removed storage is reported separately
            storage, name = parse_volume_id(volid)
            driver = storages.driver(storage)
            if traits_of(driver.storage.kind).has_files:  # their listing would open every image
                location = driver.location(driver.parse_name(name))
                exists = isinstance(location, File | Directory) and location.path.exists()
            else:
                if storage not in listings:
                    listings[storage], errors[storage] = _list_names(driver)
                exists = _own_name(volid) in listings[storage]
            if not exists:
                absent[volid] = f"was not found on {host.node}{errors.get(storage, '')}"
            elif find_alteration(driver, driver.parse_name(name)):
                absent[volid] = f"was changed by another program on {host.node}"
    return absent


def _list_names(driver: Driver) -> tuple[set[str], str]:
    try:
        return {_own_name(str(each["volid"])) for each in driver.list_volumes(None)}, ""
    except StorageError as err:
        return set(), f" ({err})"


def _own_name(volid: str) -> str:
    """The replica of a linked clone may have no base."""
    return parse_volume_id(volid).name.rpartition("/")[2]


def check_lost_writes(host: Host) -> list[Trouble]:
    """Report disks with unreplicated writes. Unavailable storages are reported separately.

    Raises CfsError.
    """
    replicates = host.cfs.exists(FILE) or host.cfs.exists(SERIAL)
    return [_lost_trouble(host, disk) for disk in (list_lost(host)[0] if replicates else ())]


def _lost_trouble(host: Host, disk: LostDisk) -> Trouble:
    guest, rescue = host.cfs.guests().get(disk.guest), f"pvesr rescue {shlex.quote(disk.volid)}"
    is_former = older_finder(host)(disk.volid) is not None
    if is_former or guest is None or guest.node != host.node:
        rescue = manual("to attach it to a guest on this node", f"{rescue} --vmid VMID")
    writes = f"writes of {'a former ' * is_former}guest {disk.guest} that were never replicated"
    free = Destructive(f"pvesm free {shlex.quote(disk.volid)}", "nobody needs them", f"the {writes}")
    return Trouble(
        Kind.REPLICA_LOST_WRITES,
        f"'{disk.volid}' on {host.node} has {writes}{_expiry_text(host, disk.volid)}",
        ("pvesr lost", rescue),
        f"guest/{disk.guest}",
        # By the time that somebody reads this, a run may have made any other volume the replica
        destructive=(free,) if LOST_COPY.search(disk.volid) else (),
    )


def _expiry_text(host: Host, volid: str) -> str:
    end = expiry_of(host, volid)
    return time.strftime(", and expires on %Y-%m-%d", time.localtime(end)) if end else ""


def _check_job(host: Host, status: JobStatus) -> Iterator[Trouble]:
    job, state, now = status.job, status.state, host.clock.now()
    replica = read_replica(host.cfs, job)
    copy = f"its replica is {age_text(now - replica.time)} old" if replica else "it has no replica"
    hold = replica and read_risk(host.cfs, job.guest, replica, now).hold
    if hold and state.pid is None and plan.is_active(job):
        evidence = f"job {job.id}: {hold.partition(';')[0]}"
        yield Trouble(
            Kind.REPLICA_HELD, evidence, (f"pvesr run --id {job.id} --verbose",), f"guest/{job.guest}"
        )
    if not plan.is_active(job):
        if hold or (replica and now - replica.time > plan.DAY):
            commands: tuple[str, ...] = (f"pvesr enable {job.id}", f"pvesr run --id {job.id} --verbose")
            delete = Destructive(
                f"pvesr delete {job.id}",
                "the job is not needed",
                f"the replica of guest {job.guest} on {job.target}",
            )
            yield Trouble(
                Kind.REPLICA_OUTDATED,
                f"job {job.id} is disabled, and {copy}" + "; HA would not use it" * bool(hold),
                commands,
                f"guest/{job.guest}",
                destructive=(delete,),
            )
    elif state.error:
        evidence = f"job {job.id} to '{job.target}': {state.error.splitlines()[0]}; {copy}"
        yield Trouble(
            Kind.REPLICATION_FAILING,
            evidence,
            (f"pvesr log {job.id}", f"pvesr schedule-now {job.id}"),
            f"guest/{job.guest}",
        )
    elif not job.remove_job and plan.has_ended(job, now):
        evidence = f"the schedule '{job.schedule}' of job {job.id} has no further event, and {copy}"
        yield Trouble(
            Kind.REPLICA_OUTDATED,
            evidence,
            (f"pvesr update {job.id} --schedule '*/15'",),
            f"guest/{job.guest}",
        )
    elif overdue := why_overdue(host, status):
        commands = (f"pvesr log {job.id}",)
        if state.pid is None:
            commands += ("systemctl status pvescheduler", f"pvesr run --id {job.id} --verbose")
        yield Trouble(Kind.REPLICA_OUTDATED, f"job {job.id} is {overdue}", commands, f"guest/{job.guest}")
