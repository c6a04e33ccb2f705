"""Ends the pairing of a migration at either cluster. Repeatable; functions raise QuorateError.

A link is removed only where the ownership is decided, so an interrupted migration leaves one owner.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from enum import Enum, auto
from typing import Final

from quorate.cfs.guest_records.table import WRITE_TOKEN
from quorate.cfs.sites import store
from quorate.cfs.sites.flushing import flush
from quorate.config.sites import ownership
from quorate.config.sites.records import Link, Site
from quorate.guests.core.guest import Guest
from quorate.guests.core.sites.runs import excluding_site_runs
from quorate.guests.workflows.registry import load_guest
from quorate.node.host import Host
from quorate.sites import pairing, parking
from quorate.sites.errors import SiteError
from quorate.sites.kinds.table import KINDS
from quorate.sites.live import arrival
from quorate.sites.live.departure import LOCK
from quorate.sites.overview import Overview
from quorate.sites.settling import not_settling
from quorate.tasks import Upid

ABANDONED_SECONDS: Final = 1800.0
"""Without contact for this long, the target ends the pairing. The link hides outages of half that length."""


class Outcome(Enum):
    STAYED = auto()
    LEFT = auto()
    UNDECIDED = auto()


def site_name(vmid: int) -> str:
    return f"migration-{vmid}"


def end_at_source(host: Host, vmid: int, site: Site) -> Outcome:
    """Withdraw the guest unless it was released; keep one that has left, stopped and locked."""
    outcome = Outcome.STAYED
    if (link := _link_of(host, vmid, site)) is not None:
        link = store.change_link(host.cfs, vmid, link.id, lambda old: replace(old, is_sending=False))
        if not (link.is_settled and (link.is_active or link.is_parked)):
            return Outcome.UNDECIDED
        if link.is_parked:
            if link.ownership.role is ownership.Role.RELEASED:
                return Outcome.UNDECIDED
            outcome = Outcome.LEFT
        with not_settling(host, vmid):
            if outcome is Outcome.LEFT:
                link = _lock_for_good(load_guest(host, vmid), link)
            if not _unlink(host, vmid, link):
                return Outcome.UNDECIDED
    _unpair(host, site)
    return outcome


def end_at_target(host: Host, vmid: int, site: Site, destroy: Callable[[Guest], None] | None) -> None:
    """``destroy``: for the copy, if the source has said that it keeps the guest. Otherwise a copy stays."""
    if (link := _link_of(host, vmid, site)) is not None:
        link = store.change_link(
            host.cfs, vmid, link.id, lambda old: replace(old, ownership=ownership.give_up(old.ownership))
        )
        if link.ownership.role is ownership.Role.OWNER:
            if not (link.is_settled and _unlink(host, vmid, link)):
                raise SiteError(f"guest {vmid} is still arriving: see 'pvesr site status {vmid}'")
        elif destroy is not None:
            _unpair(host, site)
            with excluding_site_runs(host, vmid):
                arrival.discard(host, vmid)
            destroy(load_guest(host, vmid))
    _unpair(host, site)


def end_abandoned(host: Host) -> None:
    """End this node's migrations whose task at the source has died. It deletes no guest."""
    overview = Overview(host)
    for site in (each for each in overview.sites.values() if each.migration):
        vmid, guests = int(site.name.rpartition("-")[2]), host.cfs.guests()
        if vmid in guests and guests[vmid].node != host.node:
            continue
        if site.addresses:
            task = Upid.parse(site.migration["task"])
            if task.node not in overview.statuses or (task.node == host.node and not task.is_running()):
                end_at_source(host, vmid, site)
        elif overview.now - (overview.contact(site) or site.migration["time"]) > ABANDONED_SECONDS:
            end_at_target(host, vmid, site, None)


def _link_of(host: Host, vmid: int, site: Site) -> Link | None:
    link = store.read_link(host.cfs, vmid, fresh=True)
    return link if link is not None and link.site == site.id else None


def _lock_for_good(guest: Guest, link: Link) -> Link:
    """Its HA resource stays ignored, and its replication jobs disabled."""
    with excluding_site_runs(guest.config.host, guest.vmid):
        link = parking.unpark(guest, link)
    with guest.config.opened(skiplock=True) as file:
        file.current.values.pop("onboot", None)
        file.current.values["lock"] = LOCK
        guest.config.write(file)
    return link


def _unlink(host: Host, vmid: int, link: Link) -> bool:
    """Return False if the link has changed since it was read."""
    with excluding_site_runs(host, vmid):
        with store.link_lock(host.cfs, vmid):
            if store.read_link(host.cfs, vmid, fresh=True) != link:
                return False
            store.write_link(host.cfs, vmid, None)
        flush(host.cfs)
        KINDS[load_guest(host, vmid).kind].stop_tracking(host, vmid, link.volumes().values())
    host.cfs.remove(WRITE_TOKEN.at(vmid))
    return True


def _unpair(host: Host, site: Site) -> None:
    if store.read_sites(host.cfs).get(site.name, Site()).id == site.id:
        pairing.remove(host, site.name)
