"""Brings guests to this site, with the other's consent or by force. Runs on any node; raises QuorateError.

It only changes the links, and waits: each guest's node does the work, and finishes it if this task dies.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Final

from quorate.base.throttle import ProgressTimer
from quorate.cfs.sites import clearance, store
from quorate.config.sites import ownership
from quorate.config.sites.ownership import Role
from quorate.config.sites.records import Link
from quorate.node.host import Host
from quorate.schema.plans import Effect, Kind
from quorate.sites.errors import SiteError
from quorate.sites.overview import GuestState, Overview
from quorate.sites.standby.point_data import find_point
from quorate.sites.start_order import start_groups, startup_of
from quorate.sites.takeover_plan import (
    Request,
    checked_guest,
    effects_of,
    moves_live,
    options_of,
    starts_if_forced,
)

MOVE_SECONDS: Final = 6 * 3600.0
"""For one group of guests, whose last runs may have much to send."""
POLL_SECONDS: Final = 0.1


def take_over(host: Host, request: Request) -> None:
    overview, failed = Overview(host), dict[int, str]()
    guests: dict[int, GuestState] = {}
    for vmid in request.vmids:
        try:
            guests[vmid] = checked_guest(host, overview, vmid, request)
        except SiteError as err:
            if not request.takes_what_it_can:
                raise
            failed[vmid] = str(err)
            host.out.error(f"guest {vmid} is left out: {err}")
    options = {vmid: options_of(host, guest) for vmid, guest in guests.items()}
    groups = start_groups({vmid: each.get("startup", "") for vmid, each in options.items()})
    for number, group in enumerate(groups, 1):
        try:
            for vmid in group:
                _begin(host, request, guests[vmid])
            failed |= _await(host, {vmid: guests[vmid].link for vmid in group})
        finally:
            for vmid in group:
                _change(
                    host,
                    vmid,
                    guests[vmid].link,
                    lambda old: replace(old, ownership=ownership.give_up(old.ownership)),
                )
        if number < len(groups) and (
            pause := max(startup_of(options[v].get("startup", "")).up or 0 for v in group)
        ):
            host.out.line(f"waiting {pause} s before the next guests")
            host.clock.sleep(pause)
    if failed:
        cause = f": {next(iter(failed.values()))}" if len(failed) == 1 else ""
        raise SiteError(f"the takeover of guest {', '.join(map(str, failed))} has failed{cause}")


def resign(host: Host, vmid: int, review: Callable[[Effect], None]) -> None:
    """End a conflict: stop the guest here, and keep the other site's."""
    guest = Overview(host).guest(vmid)
    if not guest.is_conflict:
        raise SiteError(
            f"guest {vmid} is not in conflict: to move it, run 'pvesr site takeover' at the other site"
        )
    text = f"Guest {vmid} is stopped here at once. Its disks are kept before the other site overwrites them."
    review(Effect(Kind.STOP, f"guest {vmid}", text, vmid))
    _change(host, vmid, guest.link, lambda old: replace(old, ownership=ownership.resign(old.ownership)))


def _begin(host: Host, request: Request, guest: GuestState) -> None:
    vmid = guest.vmid
    for effect in effects_of(host, request, guest):
        host.out.line(effect.text)
    if not request.force:
        _change(
            host,
            vmid,
            guest.link,
            lambda old: _requested(old, is_live=moves_live(request, guest)),
        )
        return
    point = None if request.point is None else find_point(host, vmid, guest.link, request.point).taken
    starts = starts_if_forced(host, request, guest)

    def forced(old: Link) -> Link:
        new = replace(
            old,
            ownership=ownership.force(old.ownership, secrets.token_hex(16)),
            is_sending=old.is_sending and not old.ownership.accepts_runs,
            should_start=starts,
            point=point or old.point * old.is_torn,
            is_live=old.is_live and old.ownership.role is Role.OWNER,
            problem="",
        )
        clearance.add_mark(host.settings, clearance.mark_of(new))
        return new

    _change(host, vmid, guest.link, forced)


def _requested(link: Link, *, is_live: bool) -> Link:
    """A request that is under way keeps its kind, since the other site has begun to serve it."""
    is_live = is_live if link.ownership.role is Role.STANDBY else link.is_live
    return replace(link, ownership=ownership.request(link.ownership), is_live=is_live, problem="")


def _await(host: Host, links: dict[int, Link]) -> dict[int, str]:
    """Return why guests have failed."""
    timer, failed = ProgressTimer(clock=host.clock), {}
    while links:
        host.clock.sleep(POLL_SECONDS)
        for vmid in [*links]:
            link = store.read_link(host.cfs, vmid)
            if link is None or link.problem or link.ownership.role not in (Role.OWNER, Role.ARRIVING):
                failed[vmid] = (link.problem if link else "") or "the other site has kept it"
                host.out.error(f"guest {vmid}: {failed[vmid]}")
            elif link.is_settled and link.is_active:
                host.out.line(f"guest {vmid} belongs to this site")
            else:
                continue
            del links[vmid]
        if links and timer.is_due():
            host.out.line(f"waiting for guest {', '.join(map(str, links))}")
            _check_progress(Overview(host), links, timer.elapsed())
    return failed


def _check_progress(overview: Overview, links: Mapping[int, Link], elapsed: float) -> None:
    for guest in map(overview.guest, links):
        if guest.link.ownership.role is Role.ARRIVING and not guest.is_in_contact:
            if guest.link.is_migration:
                raise SiteError("the source does not respond")
            raise SiteError(
                f"{guest.site_label} does not respond. If it has shut guest {guest.vmid} down, it starts the"
                " guest again once the sites have contact; '--force' starts it here"
            )
        if guest.stranded:
            raise SiteError(f"guest {guest.vmid} has not arrived: {guest.stranded}")
        if elapsed > MOVE_SECONDS or guest.node not in overview.statuses:
            raise SiteError(f"guest {guest.vmid} has not arrived: see 'pvesr site status {guest.vmid}'")


def _change(host: Host, vmid: int, link: Link, change: Callable[[Link], Link]) -> None:
    store.change_link(host.cfs, vmid, link.id, change)
