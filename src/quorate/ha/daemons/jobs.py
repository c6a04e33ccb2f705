"""What an LRM job does: start, stop or move one guest through the normal guest tasks.

The result is what the guest is found to be afterwards, not the task's exit status.
"""

from __future__ import annotations

import logging
from collections.abc import Collection
from contextlib import suppress
from typing import Final

from quorate.base.process.commands import CommandError, own_command
from quorate.cfs import cluster_shutdown
from quorate.cfs.errors import CfsError
from quorate.config.availability.ha_state import ExitCode
from quorate.guests.core import late_shutdown
from quorate.guests.core.errors import GuestError
from quorate.guests.core.replicas.marks import Mark, mark_change, needs_last_run
from quorate.guests.core.replicas.records import replicas_of
from quorate.guests.core.sites.start_gate import awaited_site
from quorate.guests.core.startup import PLANNED_SHUTDOWN_SECONDS, planned_shutdown_limit
from quorate.guests.core.task_groups import is_paused
from quorate.guests.workflows import actions
from quorate.guests.workflows.registry import load_guest
from quorate.ha.daemons import failed_disks
from quorate.ha.daemons.storage_wait import reason_to_wait
from quorate.ha.engine.effects import FinishedJob, Job
from quorate.node.host import Host
from quorate.storage.names import StorageError
from quorate.tasks import TaskError, TaskStore, Upid, stop_task, task_status

_log = logging.getLogger(__name__)

START_STALL_SECONDS: Final = 300.0
"""A start task that logs nothing for this long hangs, usually on its storage."""
STOP_GRACE_SECONDS: Final = 60.0
LAST_RUN_SECONDS: Final = 300.0
"""For replicating a guest in a shutdown, which may be running on a battery."""
POLL_SECONDS: Final = 0.1

_STOPS: Final = ("request_stop", "stopped")
_ERRORS: Final = (CfsError, GuestError, StorageError, TaskError, OSError)


def forget_late_shutdown(host: Host, job: Job) -> None:
    """After a stop or a move, a shutdown that timed out earlier must not cancel the next start."""
    if job.state != "started":
        with suppress(OSError):
            late_shutdown.withdraw(host, _vmid(job))


def immediate_result(host: Host, job: Job) -> FinishedJob | None:
    """Return the result of a job that has nothing to do. Never waits for a guest or its storage."""
    if job.state != "started" and job.state not in _STOPS:
        return None
    try:
        is_done = _is_running(host, job) if job.state == "started" else _is_stopped(host, job)
        if job.state == "started":
            is_done = is_done and not failed_disks.is_suspect(host, _vmid(job))
        is_done = is_done and not _needs_last_run(host, job) and not _has_asked(job)
    except _ERRORS:
        return None  # `run_job` finds and reports the cause
    return FinishedJob(job, ExitCode.SUCCESS) if is_done else None


def possibly_running(host: Host, sids: Collection[str]) -> frozenset[str]:
    """Return the guests that have a process, or whose state cannot be read. Never waits for a storage."""
    stopped = set()
    for sid in sids:
        with suppress(*_ERRORS):
            if load_guest(host, int(sid.partition(":")[2])).is_stopped():
                stopped.add(sid)
    return frozenset(sids) - stopped


def run_job(host: Host, job: Job) -> FinishedJob:
    """Carry out the job and wait for its end."""
    try:
        owner = _owner(host, job)
        if job.target is not None and owner == job.target:
            return FinishedJob(job, ExitCode.SUCCESS)
        if owner != host.node:
            place = f"is on node '{owner}'" if owner else "does not exist"
            return FinishedJob(job, ExitCode.WRONG_NODE, f"the guest {place}")
        if job.state == "started":
            return _start(host, job)
        return _stop(host, job) if job.state in _STOPS else _move(host, job)
    except _ERRORS as err:
        return FinishedJob(job, ExitCode.FAILED, str(err))


def _start(host: Host, job: Job) -> FinishedJob:
    status = "OK"
    if _is_running(host, job):
        if reason := failed_disks.request_move(host, _vmid(job), job.waited):
            return FinishedJob(job, ExitCode.TRY_AGAIN, reason)
    else:
        if actions.is_stop_intended(host, _vmid(job)):  # the master is about to replace this order
            return FinishedJob(job, ExitCode.TRY_AGAIN)
        # A hook script may be what mounts or unlocks the storage
        has_hook = "hookscript" in load_guest(host, _vmid(job)).config.read().current.values
        if not has_hook and (reason := _reason_to_wait(host, job, has_failed=False)):
            return FinishedJob(job, ExitCode.TRY_AGAIN, reason)
        _log.info("starting service %s", job.sid)
        status = _wait(host, actions.start_task(host, _vmid(job), from_ha=True), START_STALL_SECONDS)
    is_running = _is_running(host, job)
    if not is_running and is_paused(host.settings, _vmid(job)):  # it must not use up the guest's restarts
        return FinishedJob(job, ExitCode.TRY_AGAIN)
    if not is_running and (reason := _reason_to_wait(host, job, has_failed=True)):
        return FinishedJob(job, ExitCode.TRY_AGAIN, reason, was_tried=True)
    return _verdict(job, is_running, status, "the guest stopped right after its start")


def _reason_to_wait(host: Host, job: Job, *, has_failed: bool) -> str | None:
    """A guest's disks are examined only if there is cause, so that an ordinary start pays nothing."""
    outage = reason_to_wait(host, _vmid(job), job.waited, has_failed)
    if outage or has_failed or job.waited:
        vmid = _vmid(job)
        return failed_disks.request_move(host, vmid, job.waited) or outage or awaited_site(host, vmid)
    return None


def _stop(host: Host, job: Job) -> FinishedJob:
    """Only a timeout of 0 and the node's shutdown kill. Any other stop is repeated until it succeeds."""
    status, kills = "OK", job.uid is None or job.timeout == 0
    was_running = not _is_stopped(host, job)
    if was_running and not _has_asked(job):
        timeout = _stop_timeout(host, job)
        _log.info("stopping service %s (timeout=%d)", job.sid, timeout)
        if timeout == 0:
            task = actions.stop_task(host, _vmid(job), from_ha=True)
        else:
            task = actions.shutdown_task(host, _vmid(job), timeout=timeout, force=kills, from_ha=True)
        status = _wait(host, task, timeout + STOP_GRACE_SECONDS)
    result = _verdict(job, _is_stopped(host, job), status, "the guest is still running")
    if result.exit_code == ExitCode.SUCCESS:
        if was_running or _has_asked(job) or _needs_last_run(host, job):
            _replicate_stopped(host, job)
    elif not kills:
        tool = "pct" if job.sid.startswith("ct:") else "qm"
        advice = f"HA keeps waiting for its shutdown; '{tool} stop {_vmid(job)}' kills it"
        return FinishedJob(job, ExitCode.TRY_AGAIN, f"{result.message}. {advice}")
    elif job.uid is None:  # the node goes down all the same, and no run has the last writes
        mark_change(host, _vmid(job), Mark.SHUTDOWN)
    return result


def _has_asked(job: Job) -> bool:
    """Return whether an earlier run of this job has asked the guest to shut down."""
    return job.state in _STOPS and job.waited > 0


def _stop_timeout(host: Host, job: Job) -> int:
    if job.timeout is not None:
        return job.timeout
    if job.uid is None:  # the LRM has already applied the ``down`` time
        return PLANNED_SHUTDOWN_SECONDS
    return planned_shutdown_limit(
        load_guest(host, _vmid(job)).config.read().current.values.get("startup", "")
    )


def _needs_last_run(host: Host, job: Job) -> bool:
    """A guest may have stopped just before its node's shutdown."""
    try:
        is_outdated = job.uid is None and job.state in _STOPS and needs_last_run(host.cfs, _vmid(job))
        return is_outdated and not cluster_shutdown.is_ready(host.cfs, host.node)
    except CfsError:
        return False  # nothing could be replicated either


def _replicate_stopped(host: Host, job: Job) -> None:
    """Keep HA off the outdated replicas. The scheduler updates them, unless the node is shutting down."""
    is_shutdown, deadline = job.uid is None, host.clock.monotonic() + LAST_RUN_SECONDS
    try:
        mark_change(host, _vmid(job), Mark.SHUTDOWN if is_shutdown else Mark.STOP)
        replicas = replicas_of(host.cfs, _vmid(job)) if is_shutdown else []
    except CfsError as err:
        _log.warning("unable to mark the replicas of service %s as outdated: %s", job.sid, err)
        return
    for replica in replicas:
        _log.info("replicating service %s to node '%s' before the shutdown", job.sid, replica.node)
        argv = [*own_command("commands.pvesr.main"), "run", "--id", replica.job]
        try:
            host.run(argv, timeout=max(1.0, deadline - host.clock.monotonic()))
        except CommandError as err:
            _log.warning("service %s will not be recovered on node '%s': %s", job.sid, replica.node, err)


def _move(host: Host, job: Job) -> FinishedJob:
    if job.target is None:
        return FinishedJob(job, ExitCode.BAD_PARAMETER, "the order has no target node")
    is_running = _is_running(host, job)
    if is_running and job.state == "request_start_balance":
        return FinishedJob(job, ExitCode.IGNORED)
    _log.info("service %s - start %s to node '%s'", job.sid, job.state, job.target)
    online = is_running and job.state == "migrate"
    if work := failed_disks.promotion_for(host, _vmid(job), job.target):
        task = actions.promotion_task(host, _vmid(job), work)
    else:
        task = actions.migrate_task(host, _vmid(job), job.target, online=online, from_ha=True)
    status = _wait(host, task, None)  # a migration has its own limits on lack of progress
    return _verdict(job, _owner(host, job) == job.target, status, "the guest is still on this node")


def _verdict(job: Job, succeeded: bool, task_result: str, otherwise: str) -> FinishedJob:
    if succeeded:
        return FinishedJob(job, ExitCode.SUCCESS)
    task_failed = task_result != "OK" and not task_result.startswith("WARNINGS: ")
    return FinishedJob(job, ExitCode.FAILED, task_result if task_failed else otherwise)


def _wait(host: Host, task: Upid, stall_limit: float | None) -> str:
    """Return the task's status. Stop the task if its log does not grow for ``stall_limit`` seconds."""
    log = TaskStore(host.settings).log_path(task)
    size, since = 0, host.clock.monotonic()
    while task.is_running():
        host.clock.sleep(POLL_SECONDS)
        now = host.clock.monotonic()
        if (current := log.stat().st_size) != size:
            size, since = current, now
        elif stall_limit is not None and now - since > stall_limit:
            stop_task(task, host.settings)
            return f"the task was stopped after {stall_limit:.0f} s without progress; check the storage"
    return task_status(log)


def _is_running(host: Host, job: Job) -> bool:
    return load_guest(host, _vmid(job)).is_running()


def _is_stopped(host: Host, job: Job) -> bool:
    """An interrupted migration can leave a guest that neither runs nor is stopped."""
    return load_guest(host, _vmid(job)).is_stopped()


def _owner(host: Host, job: Job) -> str | None:
    guest = host.cfs.guests_fresh().get(_vmid(job))
    return None if guest is None else guest.node


def _vmid(job: Job) -> int:
    return int(job.sid.partition(":")[2])
