"""Checks a takeover, and says what it would do. Runs on any node; functions raise QuorateError."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from quorate.base.dataclass import dataclass
from quorate.base.units import age_text
from quorate.config.guest import is_true
from quorate.config.keyvalue import KeyValues
from quorate.config.sites.ownership import Role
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
            effects += effects_of(host, request, guest := checked_guest(host, overview, vmid, request))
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


def checked_guest(host: Host, overview: Overview, vmid: int, request: Request) -> GuestState:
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


def effects_of(host: Host, request: Request, guest: GuestState) -> list[Effect]:
    vmid, link, site = guest.vmid, guest.link, guest.site_label
    subject, lacks = f"guest {vmid}", ", ".join(link.dropped)
    notes = [note(f"here, guest {vmid} lacks: {lacks}", vmid)] if lacks and not link.ownership.may_run else []
    if moves_live(request, guest):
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
    start = f"guest {vmid} {'is started' if starts_if_forced(host, request, guest) else 'stays stopped'} here"
    return [Effect(Kind.DELETE, subject, loss, vmid), fate, note(start, vmid), *notes]


def moves_live(request: Request, guest: GuestState) -> bool:
    return request.online and KINDS[guest.kind].moves_live


def starts_if_forced(host: Host, request: Request, guest: GuestState) -> bool:
    """Return whether a forced takeover starts the guest."""
    was_running: bool = guest.standby.get("was_running", True)
    return request.is_named or was_running or is_true(options_of(host, guest).get("onboot"))


def options_of(host: Host, guest: GuestState) -> Mapping[str, str]:
    described: Mapping[str, str] | None = guest.link.described.get("options")
    return described or _config(host, guest).values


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
            link: moves_live(request, guest) and guest.standby.get("was_running", True)
            for link, guest in theirs.items()
        }
        try:
            for link, reason in owner_check.ask(host, site, is_live).items():
                yield f"site '{site}' would keep guest {theirs[link].vmid}: {reason}"
        except SiteError as err:
            yield f"{err}: try again, or, if that site is lost, add '--force'"


def _start_blocker(host: Host, guest: GuestState) -> str:
    result = check_on(host, guest.node, [guest.vmid], Purpose.RECOVERY)[guest.vmid]
    return result.reason if result.blockers else ""


def _config(host: Host, guest: GuestState) -> KeyValues:
    return ConfigReader(host, guest.vmid, guest.kind).read(guest.node).current
