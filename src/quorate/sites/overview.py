"""The state of the sites and their guests, for status, health and plans. It asks no other node."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from typing import Any, Final, Literal, NamedTuple

from quorate.base.dataclass import dataclass
from quorate.base.units import age_text
from quorate.cfs.client import Cfs
from quorate.cfs.sites import clearance, store
from quorate.cfs.sites.status import NodeStatus, copy_time, read_statuses
from quorate.config.sites.ownership import Role
from quorate.config.sites.records import DEFAULT_MAX_LOSS, Link, Site
from quorate.node.host import Host
from quorate.sites.errors import SiteError
from quorate.sites.filtering import recorded_gap
from quorate.sites.standby.privileges import ID_MAP_GAP, has_id_map

SILENT_SECONDS: Final = 60.0
"""Without an exchange for this long, a site counts as unreachable. A standby's node asks every 15 s."""
REPAIR_SECONDS: Final = 7 * 86_400
"""For which a difference that a comparison has found stays reported."""
GONE: Final = "gone"
"""In place of the role of a guest that the other site does not have."""


class Problem(NamedTuple):
    code: Literal[
        "conflict",
        "waiting",
        "silent",
        "late",
        "failing",
        "moving",
        "unprotected",
        "incomplete",
        "unfiltered",
        "repaired",
        "rewound",
    ]
    is_error: bool
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class GuestState:
    """``sent``, ``standby``, ``peer``: the guest's entries in its node's `NodeStatus`."""

    vmid: int
    kind: str
    node: str
    link: Link
    site: Site | None
    now: float
    is_reported: bool
    is_in_contact: bool
    is_cleared: bool
    sent: Mapping[str, Any]
    standby: Mapping[str, Any]
    peer: Mapping[str, Any]
    copy_time: float | None
    """When the owner's guest last had the standby's data, whichever site this is."""

    @property
    def site_label(self) -> str:
        return f"site '{self.site.name}'" if self.site else "a site that was removed"

    @property
    def is_conflict(self) -> bool:
        return self.link.ownership.role is Role.OWNER and bool(self.peer.get("is_conflict"))

    @property
    def stranded(self) -> str:
        """Return why a guest that this site has asked for cannot arrive; empty if nothing is known."""
        if self.link.ownership.role is not Role.ARRIVING or not self.peer.get("is_offline"):
            return ""
        return (
            f"its node at {self.site_label} is offline. The guest stays down until that node returns, unless"
            f" 'pvesr site takeover {self.vmid} --force' starts it here"
        )

    @property
    def loss(self) -> int | None:
        return None if self.copy_time is None else max(0, round(self.now - self.copy_time))

    def problems(self) -> list[Problem]:
        """Return them with the gravest first."""
        found = [*self._of_owner()] if self.link.ownership.role is Role.OWNER else [*self._of_standby()]
        if not self.link.is_settled or self.link.ownership.role in (Role.RELEASED, Role.ARRIVING):
            cause = self.link.problem or self.stranded
            text = f"it is moving between the sites{': ' if cause else ''}{cause}"
            found.insert(0, Problem("moving", bool(cause) or not self.is_in_contact, text))
        if not self.is_reported:
            found = [Problem("silent", True, f"its node '{self.node}' is offline, or does not run pve-sites")]
        return sorted(found, key=lambda problem: not problem.is_error)

    def _of_owner(self) -> Iterator[Problem]:
        vmid, site = self.vmid, self.site_label
        if self.is_conflict:
            advice = f"run 'pvesr site resign {vmid}' at the site whose copy is to stop"
            yield Problem("conflict", True, f"both this site and {site} own it: {advice}")
        elif not (self.is_cleared or self.is_in_contact) and self.link.wait != 0:
            override = f"'pvesr site takeover {vmid} --force' starts it"
            limit = f", for at most {age_text(self.link.wait)}" if self.link.wait > 0 else ""
            yield Problem("waiting", True, f"it does not start until {site} responds{limit}; {override}")
        if not self.link.is_sending:
            was_taken = self.link.ownership.claim and not self.link.ownership.is_disclosed
            if self.site is not None and was_taken and not self.is_conflict:
                advice = f"ha-manager protect {vmid} --site {self.site.name}"
                yield Problem(
                    "unprotected", False, f"it was taken over, and is not sent back: run '{advice}'"
                )
            return
        delay = ""
        if freeze := self.sent.get("long_freeze"):
            delay = f"each run freezes it for {freeze} s, so runs are rare: check the speed of its storage"
        yield from self._of_copy(self.link.max_loss, self.sent.get("error", ""), delay)
        if self.peer.get("role") == GONE and self.sent.get("state"):
            yield Problem("late", True, f"its standby at {site} was destroyed, and is created again")
        elif self.peer.get("is_offline"):
            yield Problem("silent", True, f"the node of its standby at {site} is offline")
        if self.now - self.sent.get("repaired", 0) < REPAIR_SECONDS:
            when = time_text(self.sent["repaired"])
            text = f"at {when} its standby differed for no known reason, and was repaired"
            yield Problem("repaired", False, f"{text}: check both sites' storage")
        yield from _of_takeover(self.peer, self.peer.get("dropped", ()), self.peer.get("rehearsal_error", ""))

    def _of_standby(self) -> Iterator[Problem]:
        is_orphan = self.site is None or self.peer.get("role") == GONE
        if self.site is not None and self.site.migration and is_orphan:
            text = "its migration was given up, and the guest stays at the source: destroy this copy"
            yield Problem("unprotected", False, text)
        elif is_orphan:
            force = f"'pvesr site takeover {self.vmid} --force' starts it here"
            advice = f"destroy it, or, if the guest runs nowhere else, {force}"
            yield Problem("unprotected", False, f"its guest is gone, or its site was removed: {advice}")
        elif self.peer.get("role") in (Role.STANDBY, Role.DEPOSED):
            yield Problem(
                "conflict",
                True,
                f"neither site owns it: run 'pvesr site takeover {self.vmid} --force' at one",
            )
        elif self.is_in_contact and self.peer and not self.peer.get("is_sending"):
            yield Problem("unprotected", False, f"{self.site_label} owns it, and does not send it")
        else:
            yield from self._of_copy(
                self.peer.get("max_loss", DEFAULT_MAX_LOSS), self.peer.get("problem", "")
            )
            yield from _of_takeover(self.standby, self.link.dropped, self.link.rehearsal.get("error", ""))

    def _of_copy(self, max_loss: int, error: str, delay: str = "") -> Iterator[Problem]:
        cause = f": {error or delay}" if error or delay else ""
        if not self.is_in_contact:
            yield Problem("silent", True, f"{self.site_label} does not respond")
        if self.loss is None and self.link.has_copy and not self.peer:
            yield Problem(
                "late", bool(error), f"the standby's age is unknown until that site responds{cause}"
            )
        elif self.loss is None:
            yield Problem("late", bool(error), f"the standby has no known complete copy yet{cause}")
        elif self.loss > max_loss:
            yield Problem(
                "late", True, f"the standby is {age_text(self.loss)} behind, more than {max_loss} s{cause}"
            )
        elif error:
            yield Problem("failing", False, f"the last run has failed{cause}")


class Overview:
    """One moment. Raises CfsError."""

    def __init__(self, host: Host) -> None:
        cfs, self.now = host.cfs, host.clock.now()
        self.sites, offline = store.read_sites(cfs), offline_nodes(cfs)
        self.statuses = {
            node: each for node, each in read_statuses(cfs, self.now).items() if node not in offline
        }
        self._guests = cfs.guests()
        self.links, self.damaged = store.read_links(cfs)

    def contact(self, site: Site) -> float | None:
        """Return the time of the last exchange of any node."""
        times = (status.contacts.get(site.name, {}).get("time", 0) for status in self.statuses.values())
        return max(times, default=0) or None

    def link_error(self, site: Site) -> str:
        """Return why there is no contact; empty if there is."""
        if not site.id:
            return "it has not used its invitation"
        if self.now - (self.contact(site) or 0) < SILENT_SECONDS and any(
            not status.contacts.get(site.name, {"error": "none"}).get("error")
            for status in self.statuses.values()
        ):
            return ""
        errors = (
            status.error or status.contacts.get(site.name, {}).get("error")
            for status in self.statuses.values()
        )
        return next(filter(None, errors), "no node has had contact: see 'systemctl status pve-sites'")

    def guests(self) -> list[GuestState]:
        return [self.guest(vmid) for vmid in self.links if vmid in self._guests]

    def guest(self, vmid: int) -> GuestState:
        """Also raises SiteError."""
        if vmid not in self.links or vmid not in self._guests:
            raise SiteError(
                self.damaged.get(vmid, f"guest {vmid} does not exist, or has no counterpart at a site")
            )
        link, node = self.links[vmid], self._guests[vmid].node
        site = next((each for each in self.sites.values() if each.id == link.site), None)
        status = self.statuses.get(node, NodeStatus())
        sent, peer = status.sent.get(link.id, {}), status.peers.get(link.id, {})
        return GuestState(
            vmid=vmid,
            kind=self._guests[vmid].kind,
            node=node,
            link=link,
            site=site,
            now=self.now,
            is_reported=node in self.statuses,
            is_in_contact=site is not None and not self.link_error(site),
            is_cleared=not link.ownership.is_disclosed
            or status.cleared.get(link.id) == clearance.mark_of(link),
            sent=sent,
            standby=status.standbys.get(link.id, {}),
            peer=peer,
            copy_time=_sent_time(sent, peer)
            if link.ownership.role is Role.OWNER
            else copy_time(self.statuses, node, link.id),
        )


def offline_nodes(cfs: Cfs) -> set[str]:
    """Their last status still looks fresh for a while. Raises CfsError."""
    return {node for node, member in cfs.members().nodes.items() if not member.online}


def time_text(moment: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(moment))


def _sent_time(sent: Mapping[str, Any], peer: Mapping[str, Any]) -> float | None:
    """After a migration or a restart, only the other site knows the standby's age."""
    if sent.get("state"):
        return float(sent["time"])
    return float(peer["time"] - peer["age"]) if peer.get("age", -1) >= 0 and peer.get("state") else None


def _of_takeover(standby: Mapping[str, Any], dropped: Any, rehearsal_error: str) -> Iterator[Problem]:
    if problem := standby.get("problem"):
        yield Problem("failing", True, f"the standby is damaged: {problem}")
    if blockers := standby.get("blockers"):
        yield Problem("incomplete", True, f"the standby would not start: {'; '.join(blockers)}")
    if point := standby.get("rewound"):
        text = f"it was set back to a replica or a backup; its standby keeps the state of {time_text(point)}"
        advice = f"'pvesr site rehearse ID --point {point} --hold 1h' at the standby's site boots that"
        yield Problem("rewound", False, f"{text}: {advice}")
    if rehearsal_error:
        yield Problem("incomplete", True, f"the last rehearsal has failed: {rehearsal_error}")
    if gap := recorded_gap(dropped):
        yield Problem("unfiltered", True, f"the standby lacks {gap}")
    if has_id_map(dropped):
        yield Problem("incomplete", True, f"the standby lacks {ID_MAP_GAP}")
    if nics := [each for each in dropped if each.startswith("net")]:
        advice = "'pvesr site set NAME --target-bridge BRIDGE' at the standby's site connects them"
        yield Problem("incomplete", False, f"the standby's NICs {', '.join(nics)} are disconnected: {advice}")
