"""Makes a guest of this node follow its link. All of it can be repeated after a crash at any point."""

from __future__ import annotations

from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Final

from quorate.base.lock import file_lock
from quorate.base.waiting import wait_until
from quorate.cfs.sites import clearance, store as records
from quorate.cfs.sites.flushing import flush
from quorate.config.guest import is_true
from quorate.config.sites.ownership import Role
from quorate.config.sites.records import Link
from quorate.guests.core.guest import Guest
from quorate.guests.core.managed import find_managed
from quorate.guests.core.sites.runs import excluding_site_runs, interrupt_site_run
from quorate.guests.migration.vm.waiting import is_waiting
from quorate.guests.workflows.actions import start_task
from quorate.guests.workflows.registry import load_guest
from quorate.node.host import Host
from quorate.sites import parking
from quorate.sites.errors import FAILURES, one_line
from quorate.sites.handover import hand_over
from quorate.sites.live import arrival
from quorate.tasks import TaskStore, task_status

START_SECONDS: Final = 1800.0
"""A VM with much memory and passed-through devices takes minutes."""
MAX_STEPS: Final = 4
"""A handover is followed by parking, or by the return to service."""
_LOCK: Final = f"{clearance.RUNTIME}/runs/{{}}.settling"
"""The session of a live move settles its guest too, since that is sooner."""


def settle(host: Host, vmid: int) -> None:
    """A failure is recorded in the link. Raises CfsError, LockTimeoutError."""
    with not_settling(host, vmid):
        _settle(host, vmid)


def not_settling(host: Host, vmid: int) -> AbstractContextManager[object]:
    """Keep other processes from `settle`. Raises LockTimeoutError."""
    return file_lock(host.settings.at(_LOCK.format(vmid)), START_SECONDS, mode=0o600, clock=host.clock)


def _settle(host: Host, vmid: int) -> None:
    for _ in range(MAX_STEPS):
        if (link := records.read_link(host.cfs, vmid, fresh=True)) is None or link.is_settled:
            return
        try:
            guest = load_guest(host, vmid)
            if link.ownership.role is not Role.OWNER:
                parking.park(guest, link)
                interrupt_site_run(host, vmid)
            elif link.ownership.request:
                hand_over(guest, link)
            else:
                _activate(guest, link)
        except FAILURES as err:
            if (problem := one_line(err)) != link.problem:
                host.out.warning(f"unable to move guest {vmid} between the sites: {problem}")
                records.change_link(host.cfs, vmid, link.id, lambda old: replace(old, problem=problem))
            return


def start_waiting(host: Host, vmid: int) -> None:
    """Repeat a boot's start that was refused for lack of clearance. Raises QuorateError."""
    clearance.waiting_marker(host.settings, vmid).unlink(missing_ok=True)
    guest = load_guest(host, vmid)
    is_due = is_true(guest.config.read().current.values.get("onboot"))
    if is_due and find_managed(host, guest.kind, vmid) is None and (problem := _start(guest)):
        host.out.warning(f"guest {vmid}: {problem}")


def _activate(guest: Guest, link: Link) -> None:
    host, problem = guest.config.host, ""
    if link.phase != "active":
        flush(host.cfs)  # or a power cut could make a standby of a guest that has run
        with excluding_site_runs(host, guest.vmid):
            link = parking.unpark(guest, link)
    if link.is_live and is_waiting(host, guest.vmid):
        arrival.resume(host, guest.vmid)
    elif link.should_start:
        if link.is_live and guest.is_stopped():
            host.out.warning(f"guest {guest.vmid} is booted, because its QEMU has exited during a live move")
        problem = _start(guest)
    parking.resume_services(guest, link)

    def finished(old: Link) -> Link:
        if not old.is_active:
            return old
        old = replace(old, should_start=False, is_live=False, ha_state="", disabled_jobs=[])
        return replace(old, problem=problem or old.problem)

    records.change_link(host.cfs, guest.vmid, link.id, finished)


def _start(guest: Guest) -> str:
    """Return why the start has failed, if it has."""
    host = guest.config.host
    if not guest.is_stopped():
        return ""
    try:
        task = start_task(host, guest.vmid)
    except FAILURES as err:
        return one_line(f"its start has failed: {err}")
    wait_until(lambda: not task.is_running(), START_SECONDS, 0.05, host.clock)
    status = task_status(TaskStore(host.settings).log_path(task))
    return "" if status.startswith(("OK", "WARNINGS")) else one_line(f"its start has failed: {status}")
