"""Answers what happens to a guest if this site is lost, from the statuses that the nodes publish."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from quorate.base.units import age_text
from quorate.cfs.errors import CfsError
from quorate.cfs.sites.store import DIRECTORY
from quorate.config.sites.ownership import Role
from quorate.health.protection.answers import NO_SITE, STANDBY, Answer, State, not_asked, unknown
from quorate.node.host import Host

if TYPE_CHECKING:
    from quorate.sites.overview import GuestState


def site_answers(host: Host, vmids: Iterable[int]) -> dict[int, Answer]:
    if not host.cfs.exists(DIRECTORY):
        return dict.fromkeys(vmids, NO_SITE)
    from quorate.sites.overview import Overview

    try:
        overview = Overview(host)
    except CfsError as err:
        return dict.fromkeys(vmids, unknown(str(err)))
    answers = {guest.vmid: site_answer(guest) for guest in overview.guests()}
    answers |= {vmid: unknown(text) for vmid, text in overview.damaged.items()}
    return {vmid: answers.get(vmid, _not_sent() if overview.sites else NO_SITE) for vmid in vmids}


def site_answer(guest: GuestState) -> Answer:
    """Pure."""
    from quorate.sites.overview import GONE

    if guest.link.ownership.role is not Role.OWNER:
        return STANDBY
    if not guest.link.is_sending:
        return _not_sent()
    problems, peer = guest.problems(), guest.peer
    if not guest.is_reported:
        return unknown(problems[0].text)
    oldest, rehearsed = peer.get("oldest_point") or None, peer.get("rehearsed") or None
    dropped = peer.get("dropped", [])
    if guest.loss is None and guest.link.has_copy and not peer:
        parts = [f"{guest.site_label} has a copy of unknown age"]
    elif guest.loss is None or guest.peer.get("role") == GONE:
        parts = [f"{guest.site_label} has no known copy"]
    else:
        parts = [
            f"{guest.site_label} can take it over, losing the writes of the last {age_text(guest.loss)}",
            f"recovery points reach back {_age(guest, oldest)}" if oldest else "no recovery point",
            f"rehearsed {_age(guest, rehearsed)} ago" if rehearsed else "never rehearsed",
            *([f"without {', '.join(dropped)}"] if dropped else []),
        ]
    state: State = "error" if any(each.is_error for each in problems) else "warning" if problems else "ok"
    details = {
        "site": guest.site.name if guest.site else None,
        "loss": guest.loss,
        "max-loss": guest.link.max_loss,
        "oldest-point": oldest,
        "rehearsed": rehearsed,
        "dropped": dropped,
        "blockers": peer.get("blockers", []),
    }
    return Answer(state, "; ".join([*parts, *(each.text for each in problems)]), None, details)


def _not_sent() -> Answer:
    return not_asked("not sent to a site", "it has no current standby")


def _age(guest: GuestState, time: int) -> str:
    return age_text(max(0, round(guest.now - time)))
