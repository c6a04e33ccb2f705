"""Starts the jobs that sync realms. The first node to record a run under the lock performs it."""

from __future__ import annotations

from functools import partial

from quorate.node.host import Host
from quorate.realmsync.jobs import LOCK, LastRun, SyncJob, read_jobs, read_last_run, write_last_run
from quorate.scheduler.backups import CLOCK_TOLERANCE
from quorate.scheduler.planner import Spawner
from quorate.schema.permissions import ROOT
from quorate.tasks import TaskError


class RealmSyncPlanner:
    """Implements `kinds.Planner`. A run that was missed is caught up once."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._first_seen: dict[str, float] = {}
        self._started: dict[str, float] = {}

    def poll(self, now: float, children: Spawner) -> float | None:
        jobs = {name: job for name, job in read_jobs(self._host.cfs).items() if job.is_enabled}
        self._first_seen = {name: min(now, self._first_seen.get(name, now)) for name in jobs}
        times = []
        for name, job in jobs.items():
            if (due := self._due(job, now)) is not None and due > now:
                times.append(due)
            elif due is not None and abs(now - self._started.get(name, 0)) >= 1:
                self._started[name] = now
                children.spawn(f"realm sync '{name}'", partial(self._run, job))
        return min(times, default=None)

    def _due(self, job: SyncJob, now: float) -> int | None:
        last = read_last_run(self._host.cfs, job.id)
        is_known = last is not None and last.time <= now + CLOCK_TOLERANCE
        return job.next_run(last.time if last is not None and is_known else self._first_seen[job.id])

    def _run(self, job: SyncJob) -> None:
        from quorate.realmsync.task import start_sync  # the daemon itself does not need the client

        host, now = self._host, self._host.clock.now()
        with host.cfs.lock(LOCK, waiting=lambda _: None):
            if (due := self._due(job, now)) is None or due > now:
                return
            write_last_run(host.cfs, job.id, host.node, LastRun(int(now)))
            try:
                upid = start_sync(
                    host.settings, ROOT, job.values.get("realm", ""), job.options, dry_run=False
                )
                run = LastRun(upid.starttime, upid)
            except (TaskError, OSError) as err:
                run = LastRun(int(now), error=f"unable to start its task on {host.node}: {err}")
            write_last_run(host.cfs, job.id, host.node, run)
