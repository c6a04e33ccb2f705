"""Starts replication for ``pvescheduler``: one child for the due jobs, and a worker for each fast job."""

from __future__ import annotations

import logging
from functools import partial
from typing import Final

from quorate.base.settings import Settings
from quorate.cfs.client import CfsError
from quorate.guests.core.errors import GuestError
from quorate.guests.core.replicas import plan
from quorate.guests.core.replicas.errors import ReplicationError
from quorate.guests.core.replicas.lost_expiry import delete_expired, expired_volumes
from quorate.guests.core.replicas.snapshots.marker import marked_guests
from quorate.guests.core.replicas.state import States
from quorate.guests.lxc.run.paths import frozen_containers
from quorate.guests.replication.status import JobStatus, read_status
from quorate.node.host import Host
from quorate.scheduler.planner import Spawner

_log = logging.getLogger(__name__)

POLL_INTERVAL: Final = 5.0
"""Seconds until 'schedule-now' or a guest's arrival is noticed, and between two starts of the same child."""
BUSY_INTERVAL: Final = 20.0
"""Seconds between rounds while the same jobs stay due, because their guests are locked."""
TIDY_INTERVAL: Final = 60.0
"""Seconds between rounds that have no due job, and only clean up."""
EXPIRY_INTERVAL: Final = 3600.0
"""Seconds between two searches for expired volumes."""


class ReplicationPlanner:
    """Implements the scheduler's `Planner`."""

    def __init__(self, settings: Settings) -> None:
        self._host = Host(settings=settings)
        self._started: dict[str, float] = {}
        self._tried: list[int] = []
        self._expiry_checked = -EXPIRY_INTERVAL
        self._thawed = -POLL_INTERVAL

    def poll(self, now: float, children: Spawner) -> float | None:
        if frozen_containers(self._host.settings) and abs(now - self._thawed) >= POLL_INTERVAL:
            self._thawed = now
            children.spawn("check of frozen containers", partial(_thaw, self._host))
        statuses = read_status(self._host)
        active = [status for status in statuses if plan.is_active(status.job)]
        for job in (status.job for status in active if plan.is_fast(status.job)):
            self._spawn(children, now, POLL_INTERVAL, job.id)
        due = [status.next_sync for status in active if status.next_sync and not plan.is_fast(status.job)]
        if due and min(due) <= now:
            if self._spawn(children, now, BUSY_INTERVAL if due == self._tried else POLL_INTERVAL, None):
                self._tried = due
        elif self._needs_tidying(statuses):
            self._spawn(children, now, TIDY_INTERVAL, None)
        if abs(now - self._expiry_checked) >= EXPIRY_INTERVAL:
            self._expiry_checked = now
            if expired_volumes(self._host):
                children.spawn("expiry of lost writes", partial(_expire, self._host))
        return min([now + POLL_INTERVAL, *(time for time in due if time > now)])

    def _needs_tidying(self, statuses: list[JobStatus]) -> bool:
        host = self._host
        stored = sum(map(len, States(host.settings).guests.values()))
        if any(status.needs_repair for status in statuses):
            return True
        if stored > sum(status.state != plan.JobState() for status in statuses):
            return True
        marked = marked_guests(host.settings)
        guests = host.cfs.guests() if marked else {}
        return any(vmid in guests and guests[vmid].node == host.node for vmid in marked)

    def _spawn(self, children: Spawner, now: float, pause: float, job: str | None) -> bool:
        name = "replication" if job is None else f"replication {job}"
        is_paused = 0 <= now - self._started.get(name, -pause) < pause
        if is_paused or not children.spawn(name, partial(_work, self._host, job)):
            return False
        self._started[name] = now
        return True


def _thaw(host: Host) -> None:
    from quorate.guests.lxc.run.freezing import thaw_abandoned

    for vmid in frozen_containers(host.settings):
        try:
            if thaw_abandoned(host, vmid):
                _log.warning("thawed CT %d, which a killed task had left frozen", vmid)
        except GuestError as err:
            _log.warning("unable to thaw CT %d, which a killed task has left frozen: %s", vmid, err)


def _expire(host: Host) -> None:
    try:
        delete_expired(host)
    except CfsError as err:
        _log.info("the expiry of lost writes has to wait: %s", err)


def _work(host: Host, job: str | None) -> None:
    from quorate.guests.workflows.replication import run_round, run_worker

    try:
        if job is None:
            run_round(host)
        else:
            run_worker(host, job)
    except (CfsError, GuestError, ReplicationError) as err:  # no quorum, or the guest has just left
        _log.info("replication has to wait: %s", err)
