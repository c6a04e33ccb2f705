"""Takes a guest out of this site's service while the other owns it, and puts it back. Repeatable.

Functions run on the guest's node, and raise QuorateError.
"""

from __future__ import annotations

import uuid
from dataclasses import replace
from typing import Final

from quorate.base.waiting import wait_until
from quorate.cfs.guest_records.identity import after_restore
from quorate.cfs.ha_store import ResourceStore
from quorate.cfs.sites import rewinds, store as records
from quorate.config.availability import ha
from quorate.config.guest import GuestFile
from quorate.config.replication import set_job
from quorate.config.sites.ownership import Role
from quorate.config.sites.records import MIGRATING, STANDBY_LOCK, Link
from quorate.guests.core.guest import Guest
from quorate.guests.core.replicas.jobs import editing, jobs_of
from quorate.guests.core.replicas.records import forget_replica
from quorate.guests.qemu.state.saved_state import KEYS as SAVED_STATE
from quorate.guests.qemu.write_tracking.bitmaps import store_of
from quorate.sites.description import DEFERRED
from quorate.sites.errors import SiteError
from quorate.sites.kinds.table import KINDS
from quorate.sites.live import arrival, departure
from quorate.sites.sending.run import describe_guest
from quorate.sites.standby import copy as copies, points
from quorate.sites.standby.config import keep_unused
from quorate.sites.standby.point_data import return_to_point
from quorate.sites.standby.storage import claim_shared, free_unneeded

HA_SECONDS: Final = 30.0
"""For HA's master to let go of a guest; a round takes at most ten."""


def suspend_ha(guest: Guest, link: Link, *, waits: bool) -> Link:
    """``waits``: until the master has noticed, or it would take the guest's shutdown for a failure."""
    host, sid = guest.config.host, ha.resource_id(guest.kind, guest.vmid)
    resources = ResourceStore(host.cfs)
    if (resource := ha.managed_resources(resources.text(ha.RESOURCES_FILE)).get(sid)) is not None:
        link = records.change_link(
            host.cfs, guest.vmid, link.id, lambda old: replace(old, ha_state=str(resource["state"]))
        )
        resources.set_state(sid, "ignored")
    if waits and link.ha_state:
        wait_until(lambda: ha_service_state(guest) in ("", "ignored"), HA_SECONDS, 0.2, host.clock)
    return link


def ha_service_state(guest: Guest) -> str:
    manager = ha.parse_state(ResourceStore(guest.config.host.cfs).content(ha.MANAGER_FILE))
    return ha.states({}, manager).get(ha.resource_id(guest.kind, guest.vmid), "")


def lock_config(guest: Guest, link: Link, file: GuestFile) -> Link:
    """Give a stopped guest the standby's lock. Hold its config's lock."""
    host, values = guest.config.host, file.current.values
    if (lock := values.get("lock")) == STANDBY_LOCK:
        return link
    if lock not in (None, "suspended") and (lock, link.phase) != (departure.LOCK, MIGRATING):
        raise SiteError(f"it is locked ({lock})")
    if not link.described:
        attached = {key: volid for key, volid, _ in link.disks.values() if volid in values.get(key, "")}
        description = describe_guest(guest, file, link, attached)
        described = {"options": dict(description.options), "firewall": description.firewall}
        link = records.change_link(
            host.cfs, guest.vmid, link.id, lambda old: replace(old, described=described)
        )
    if "vmstate" in values:  # the other site's writes will not fit that memory
        keep_unused(file.current, values["vmstate"])
    for key in (*DEFERRED, *SAVED_STATE):
        values.pop(key, None)
    values["lock"] = STANDBY_LOCK
    guest.config.write(file)
    return link


def park(guest: Guest, link: Link) -> None:
    """Stop the guest at once if it runs: the other site does already."""
    host = guest.config.host
    is_paused = link.phase == MIGRATING and link.ownership.role is Role.STANDBY
    link = suspend_ha(guest, link, waits=is_paused)
    if link.phase == MIGRATING:
        departure.leave(guest, link)
    elif not guest.is_stopped():
        host.out.warning(f"stopping guest {guest.vmid}, which the other site has taken over")
        guest.ensure_stopped(timeout=0, force=True)
    with guest.config.opened(skiplock=True) as file:
        if not guest.is_stopped():
            raise SiteError("it is still running")
        link = lock_config(guest, link, file)
    rewinds.forget_rewind(host.cfs, guest.vmid)
    jobs = jobs_of(host.cfs, guest.vmid)
    for job in jobs:  # they will be outdated when the guest returns
        forget_replica(host.cfs, guest.vmid, job.target)
    if enabled := [job.id for job in jobs if not job.disable]:
        names = sorted({*link.disabled_jobs, *enabled})
        records.change_link(host.cfs, guest.vmid, link.id, lambda old: replace(old, disabled_jobs=names))
        _set_jobs(guest, enabled, disable=True)
    records.change_link(
        host.cfs, guest.vmid, link.id, lambda old: replace(old, phase="parked", has_copy=True, is_live=False)
    )


def unpark(guest: Guest, link: Link) -> Link:
    """Make the standby an ordinary guest, which is not started yet. Hold `excluding_site_runs`."""
    host, config, store = guest.config.host, guest.config, store_of(guest.config.host, guest.vmid)
    if link.phase == MIGRATING:
        departure.stay(guest, link)
    elif not link.is_live:
        arrival.discard(host, guest.vmid)
    if link.described:
        claim_shared(host, guest.vmid, link.volumes().values())
        link, copy = copies.recover(config, store, link)
        if link.point:
            link = return_to_point(guest, link)
        elif copy is not None:
            link = copies.adopt(config, link, copy)  # the map of bridges may be new
        link = free_unneeded(host, config, store, link, points.needed_volumes(guest, link.id))
        if received := copies.read_copy(config, link):
            KINDS[guest.kind].prepare_copies(host, guest.vmid, received.volumes.values())
        with store.locked() as record:
            own = {volid: each for volid, each in record.volumes.items() if volid in link.volumes().values()}
            store.update({volid: replace(each, written=True) for volid, each in own.items() if each.complete})
        link = records.change_link(
            host.cfs, guest.vmid, link.id, lambda old: replace(old, point=0, is_torn=False)
        )
        copies.write_copy(config, link, None)
        KINDS[guest.kind].reclaim(config)
        after_restore(host.cfs, guest.vmid)
        with config.opened(skiplock=True) as file:
            options = link.described["options"]
            file.current.values.update({key: options[key] for key in DEFERRED if key in options})
            if "vmgenid" in file.current.values and not link.ownership.is_disclosed:
                file.current.values["vmgenid"] = str(uuid.uuid4())  # tells the guest that it has lost writes
            if file.current.values.get("lock") == STANDBY_LOCK:
                del file.current.values["lock"]
            config.write(file)
    return records.change_link(
        host.cfs, guest.vmid, link.id, lambda old: replace(old, phase="active", described={})
    )


def resume_services(guest: Guest, link: Link) -> None:
    """Give the guest back to HA and to its replication jobs."""
    resources, sid = ResourceStore(guest.config.host.cfs), ha.resource_id(guest.kind, guest.vmid)
    if link.ha_state and sid in ha.parse_resources(resources.text(ha.RESOURCES_FILE)):
        stopped = "stopped" if link.ha_state == "started" else link.ha_state
        resources.set_state(sid, "started" if link.should_start or not guest.is_stopped() else stopped)
    if link.disabled_jobs:
        _set_jobs(guest, link.disabled_jobs, disable=False)


def _set_jobs(guest: Guest, names: list[str], *, disable: bool) -> None:
    with editing(guest.config.host) as file:
        for job in jobs_of(guest.config.host.cfs, guest.vmid):
            if job.id in names:
                set_job(file, job.id, {"disable": disable})
