"""Finds the jobs that keep backups on a target, so that no other run prunes those backups."""

from __future__ import annotations

import os
from dataclasses import replace

from quorate.backup.archives.retention import JobRetention, Retention
from quorate.backup.jobs import hidden_job_problems, read_jobs
from quorate.backup.options import Options
from quorate.backup.overview import pool_by_vmid
from quorate.backup.target import retention_warnings
from quorate.cfs.guest_records.backup_jobs import read_record
from quorate.config.backup.job_record import BY_HAND, config_subject
from quorate.config.backup.jobs import Job
from quorate.node.host import Host
from quorate.storage.storages import Storages
from quorate.storage.volumes import KINDS, place_of


def job_of_run(host: Host, options: Options) -> str | None:
    """Return a run's job, `BY_HAND`, or None if that is unknown. Runs from cron have only their options."""
    if options.job:
        return options.job
    in_cron = [job for job in read_jobs(host.cfs).values() if job.is_in_cron and job.enabled]
    return next((job.id for job in in_cron if job.options == options.given), None) if in_cron else BY_HAND


class TargetJobs:
    """The jobs that write to a storage or directory, also disabled ones. Raises BackupError, CfsError."""

    def __init__(self, host: Host, target: str) -> None:
        self._host, self._storages = host, Storages(host).definitions()
        self._pools = pool_by_vmid(host.settings)
        self._jobs: list[tuple[Job, Options]] = []
        self.problems = [f"jobs.cfg, {problem}" for problem in hidden_job_problems(host.cfs)]
        """The mistakes that may hide a job's claim. While there are any, everything is kept."""
        for job in read_jobs(host.cfs).values():
            options = Options.load(host.settings, job.options)
            is_here = self._place(options.target) == self._place(target)
            if job.problems and (is_here or not job.values.keys() & {"storage", "dumpdir"}):
                self.problems.append(f"job '{job.id}' is invalid")
            elif is_here:
                self._jobs.append((job, options))

    def for_guest(self, retention: Retention, vmid: int) -> Retention:
        """Extend ``retention`` by the guest's jobs. A job's node is ignored, since guests migrate."""
        jobs = [
            (job, options)
            for job, options in self._jobs
            if replace(job.selection, node=None).covers(vmid, "", self._pools.get(vmid))
            and not options["protected"]
        ]
        return self._extend(retention, jobs, vmid)

    def for_cluster_config(self, retention: Retention) -> Retention:
        """Extend ``retention`` by the jobs that save the cluster's configuration."""
        jobs = [(job, options) for job, options in self._jobs if options["cluster-config"]]
        return self._extend(retention, jobs, config_subject(self._host.node))

    def _extend(self, retention: Retention, jobs: list[tuple[Job, Options]], subject: int | str) -> Retention:
        record, names = read_record(self._host.cfs, subject), frozenset(job.id for job, _ in jobs)
        claims = (JobRetention(job.id, self._rules(each), record, names - {job.id}) for job, each in jobs)
        return Retention() if self.problems else replace(retention, jobs=tuple(claims))

    def _rules(self, options: Options) -> Retention | None:
        storage = self._storages.get(options["storage"] or "")
        retention = options.retention(storage.options if storage else {})
        has_own_rules = Retention.from_options(options.given) is not None
        if storage and not has_own_rules and retention_warnings(self._host, options["storage"]):
            return Retention()
        return retention if has_own_rules or retention.rules else None

    def _place(self, target: str) -> str:
        """Several storages and a ``dumpdir`` can name one directory."""
        storage = self._storages.get(target)
        is_directory = storage is not None and storage.kind in KINDS
        return os.path.normpath(place_of(storage, "backup") if storage and is_directory else target)
