"""Finds the jobs that keep backups on a target, so that no other run prunes those backups."""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import replace

from quorate.backup.archives.retention import JobRetention, Retention
from quorate.backup.jobs import hidden_job_problems, read_jobs
from quorate.backup.options import Options
from quorate.backup.overview import pool_by_vmid
from quorate.backup.target import retention_warnings
from quorate.config.backup.jobs import Job
from quorate.node.host import Host
from quorate.schema.calendar import CalendarError, parse_schedule
from quorate.storage.storages import Storages
from quorate.storage.volumes import KINDS, place_of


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
        ]
        paths = [{*(options["exclude-path"] or ())} for _, options in jobs]
        claims = [
            self._claim(job, options, rivals=sum(other != own for other in paths))
            for (job, options), own in zip(jobs, paths, strict=True)
            if not options["protected"]
        ]
        return Retention() if self.problems else replace(retention, jobs=tuple(claims))

    def for_cluster_config(self, retention: Retention) -> Retention:
        """Extend ``retention`` by the jobs that save the cluster's configuration."""
        claims = [self._claim(job, options) for job, options in self._jobs if options["cluster-config"]]
        return Retention() if self.problems else replace(retention, jobs=tuple(claims))

    def _claim(self, job: Job, options: Options, rivals: int = 0) -> JobRetention:
        storage = self._storages.get(options["storage"] or "")
        retention, schedule = options.retention(storage.options if storage else {}), None
        with suppress(CalendarError):
            schedule = parse_schedule(job.values.get("schedule", ""))
        has_own_rules = Retention.from_options(options.given) is not None
        if storage and not has_own_rules and retention_warnings(self._host, options["storage"]):
            return JobRetention(job.id, Retention())
        return JobRetention(job.id, retention if has_own_rules or retention.rules else None, schedule, rivals)

    def _place(self, target: str) -> str:
        """Several storages and a ``dumpdir`` can name one directory."""
        storage = self._storages.get(target)
        is_directory = storage is not None and storage.kind in KINDS
        return os.path.normpath(place_of(storage, "backup") if storage and is_directory else target)
