"""Brings guests to this site, with the other's consent or by force. Runs on any node; raises QuorateError.

It only changes the links, and waits: each guest's node does the work, and finishes it if this task dies.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.base.throttle import ProgressTimer
from quorate.base.units import age_text
from quorate.cfs.sites import clearance, store
from quorate.config.guest import is_true
from quorate.config.keyvalue import KeyValues
from quorate.config.sites import ownership
from quorate.config.sites.ownership import Role
from quorate.config.sites.records import Link
from quorate.guests.core.config.reader import ConfigReader
from quorate.guests.core.start_check import Purpose
from quorate.guests.start.remote import check_on
from quorate.node.host import Host
from quorate.schema.plans import Choice, Effect, Kind, Plan, note, sentence
from quorate.sites import owner_check
from quorate.sites.errors import SiteError
from quorate.sites.filtering import find_gap, recorded_gap
from quorate.sites.kinds.table import KINDS
from quorate.sites.live.offer import standby_blockers
from quorate.sites.overview import GONE, GuestState, Overview, time_text
from quorate.sites.standby.point_data import check_consent, find_point
from quorate.sites.standby.privileges import ID_MAP_GAP, has_id_map
from quorate.sites.start_order import start_groups, startup_of

MOVE_SECONDS: Final = 6 * 3600.0
"""For one group of guests, whose last runs may have much to send."""
POLL_SECONDS: Final = 0.1


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    vmids: Sequence[int]
    force: bool = False
    online: bool = False
    point: int | None = None
    is_named: bool = True
    """The user has named the guests: ``force`` starts stopped ones too, and ``online`` restarts none."""

    @property
    def takes_what_it_can(self) -> bool:
        """When a site is lost, one guest that cannot be taken must not keep all others down."""
        return self.force and not self.is_named


def plan(host: Host, request: Request) -> Plan:
    overview, effects, blockers = Overview(host), list[Effect](), list[str]()
    movable: list[GuestState] = []
    for vmid in request.vmids:
        try:
            effects += _effects(host, request, guest := _checked(host, overview, vmid, request))
            if (reason := _start_blocker(host, guest)) and not request.force:
                raise SiteError(f"guest {vmid} would not start here: {reason}")
            effects += [note(f"guest {vmid} will not start here: {reason}", vmid)] if reason else []
            movable.append(guest)
        except SiteError as err:
            blockers.append(sentence(str(err)))
    if request.takes_what_it_can and movable:
        effects, blockers = [*effects, *(note(f"left out: {text.rstrip('.')}") for text in blockers)], []
    if not request.force:
        blockers += map(sentence, _owners_blockers(host, request, movable))
    force = Choice("force", "Do not wait for the other site, and lose what it has not sent.", request.force)
    online = Choice("online", "Move running VMs with their memory, without a restart.", request.online)
    has_vm = any(KINDS[each.kind].moves_live for v, each in host.cfs.guests().items() if v in request.vmids)
    choices = (online, force) if request.online or (has_vm and not request.force) else (force,)
    return Plan(effects=tuple(effects), blockers=tuple(blockers), choices=choices)


def take_over(host: Host, request: Request) -> None:
    overview, failed = Overview(host), dict[int, str]()
    guests: dict[int, GuestState] = {}
    for vmid in request.vmids:
        try:
            guests[vmid] = _checked(host, overview, vmid, request)
        except SiteError as err:
            if not request.takes_what_it_can:
                raise
            failed[vmid] = str(err)
            host.out.error(f"guest {vmid} is left out: {err}")
    options = {vmid: _options(host, guest) for vmid, guest in guests.items()}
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


def _checked(host: Host, overview: Overview, vmid: int, request: Request) -> GuestState:
    guest = overview.guest(vmid)
    link, role, forced = guest.link, guest.link.ownership.role, f"'pvesr site takeover {vmid} --force'"
    if request.online and request.force:
        raise SiteError("'--online' needs the other site, and so excludes '--force'")
    if guest.node not in overview.statuses:
        raise SiteError(f"guest {vmid} is on node '{guest.node}', which is offline or does not run pve-sites")
    if role is Role.OWNER and link.phase != "parked":
        if request.point is not None or (guest.is_cleared and link.is_active) or not request.force:
            waits = (
                "" if guest.is_cleared else f": to start it without the other site's response, run {forced}"
            )
            raise SiteError(f"guest {vmid} belongs to this site already{waits}")
    elif not link.has_copy:
        raise SiteError(f"the first copy of guest {vmid} is not complete")
    elif request.point is not None:
        if not request.force:
            raise SiteError("a recovery point loses the later writes, so it needs '--force'")
        find_point(host, vmid, link, request.point)
    elif not request.force:
        if guest.site is None or guest.peer.get("role") == GONE:
            raise SiteError(f"guest {vmid} is gone from the other site, or that was removed: run {forced}")
        if not guest.is_in_contact and role is not Role.DEPOSED:  # that site is known to have newer data
            raise SiteError(f"{guest.site_label} does not respond: if it is lost, run {forced}")
        if role is Role.DEPOSED or not guest.peer.get("is_sending"):
            protect = f"ha-manager protect {guest.peer.get('vmid', 'ID')} --site NAME"
            state = f"has not sent guest {vmid} back" if link.is_home else f"does not send guest {vmid}"
            raise SiteError(f"{guest.site_label} {state}: run '{protect}' there, and wait")
        if role is not Role.STANDBY and role is not Role.ARRIVING:
            raise SiteError(f"guest {vmid} is still moving to {guest.site_label}")
        if recorded_gap(link.dropped) and (gap := find_gap(host, link.described.get("firewall", ""))):
            raise SiteError(f"guest {vmid} would lack {gap[0]}")
        if has_id_map(link.dropped) and not has_id_map(
            KINDS[guest.kind].further_dropped(_config(host, guest))
        ):
            raise SiteError(f"guest {vmid} would lack {ID_MAP_GAP}")
        if request.online and guest.standby.get("was_running", True):
            _check_live(host, guest, request)
    if link.phase == "parked":
        check_consent(host, vmid, link, request.point)
    return guest


def _check_live(host: Host, guest: GuestState, request: Request) -> None:
    if KINDS[guest.kind].moves_live:
        if blockers := [*standby_blockers(_config(host, guest).values, guest.link.dropped)]:
            raise SiteError(f"guest {guest.vmid} cannot move while it runs: {'; '.join(blockers)}")
    elif request.is_named:
        raise SiteError(f"container {guest.vmid} can only move by a restart: leave '--online' out")


def _owners_blockers(host: Host, request: Request, guests: Sequence[GuestState]) -> Iterator[str]:
    for site in sorted({guest.site.name for guest in guests if guest.site}):
        theirs = {guest.link.id: guest for guest in guests if guest.site and guest.site.name == site}
        is_live = {
            link: _is_live(request, guest) and guest.standby.get("was_running", True)
            for link, guest in theirs.items()
        }
        try:
            for link, reason in owner_check.ask(host, site, is_live).items():
                yield f"site '{site}' would keep guest {theirs[link].vmid}: {reason}"
        except SiteError as err:
            yield f"{err}: try again, or, if that site is lost, add '--force'"


def _is_live(request: Request, guest: GuestState) -> bool:
    return request.online and KINDS[guest.kind].moves_live


def _effects(host: Host, request: Request, guest: GuestState) -> list[Effect]:
    vmid, link, site = guest.vmid, guest.link, guest.site_label
    subject, lacks = f"guest {vmid}", ", ".join(link.dropped)
    notes = [note(f"here, guest {vmid} lacks: {lacks}", vmid)] if lacks and not link.ownership.may_run else []
    if _is_live(request, guest):
        text = f"Guest {vmid} continues here without loss; if it runs, with its memory after a short pause."
        return [Effect(Kind.CHANGE, subject, text, vmid), *notes]
    if not request.force:
        return [
            Effect(
                Kind.STOP,
                subject,
                f"Guest {vmid} is shut down at {site}, and continues here without loss.",
                vmid,
            ),
            *notes,
        ]
    if link.ownership.role is Role.OWNER and link.phase != "parked":
        text = (
            f"Guest {vmid} starts here. If {site} has taken it over, it runs twice until they have contact."
        )
        return [Effect(Kind.BREAK, subject, text, vmid)]
    moment = guest.copy_time if request.point is None else find_point(host, vmid, link, request.point).time
    if moment is None:
        loss = f"Guest {vmid} continues with the disks that this site has, whose age is unknown."
    else:
        ago = age_text(max(0.0, host.clock.now() - moment))
        loss = f"Guest {vmid} continues from {time_text(moment)} ({ago} ago), without any later write."
    if link.ownership.role is Role.DEPOSED:
        text = f"Guest {vmid} was taken over by {site}: it runs at both, until you resign it at one."
        fate = Effect(Kind.BREAK, subject, text, vmid)
    else:  # a link that has just failed still looks up
        text = f"If guest {vmid} runs at {site}, it is stopped there as soon as the sites have contact."
        fate = Effect(Kind.STOP, subject, text, vmid)
    start = f"guest {vmid} {'is started' if _starts(host, request, guest) else 'stays stopped'} here"
    return [Effect(Kind.DELETE, subject, loss, vmid), fate, note(start, vmid), *notes]


def _starts(host: Host, request: Request, guest: GuestState) -> bool:
    """Return whether a forced takeover starts the guest."""
    was_running: bool = guest.standby.get("was_running", True)
    return request.is_named or was_running or is_true(_options(host, guest).get("onboot"))


def _start_blocker(host: Host, guest: GuestState) -> str:
    result = check_on(host, guest.node, [guest.vmid], Purpose.RECOVERY)[guest.vmid]
    return result.reason if result.blockers else ""


def _options(host: Host, guest: GuestState) -> Mapping[str, str]:
    described: Mapping[str, str] | None = guest.link.described.get("options")
    return described or _config(host, guest).values


def _config(host: Host, guest: GuestState) -> KeyValues:
    return ConfigReader(host, guest.vmid, guest.kind).read(guest.node).current


def _begin(host: Host, request: Request, guest: GuestState) -> None:
    vmid = guest.vmid
    for effect in _effects(host, request, guest):
        host.out.line(effect.text)
    if not request.force:
        _change(
            host,
            vmid,
            guest.link,
            lambda old: _requested(old, is_live=_is_live(request, guest)),
        )
        return
    point = None if request.point is None else find_point(host, vmid, guest.link, request.point).taken
    starts = _starts(host, request, guest)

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
