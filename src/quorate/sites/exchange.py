"""What the sites keep telling each other about their guests. Requests and responses have the same form."""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Any

from quorate.cfs.sites import clearance, store
from quorate.cfs.sites.flushing import flush
from quorate.cfs.sites.status import NodeStatus, copy_time
from quorate.config.sites import ownership
from quorate.config.sites.ownership import Ownership, Report, Role
from quorate.config.sites.records import Link
from quorate.node.host import Host
from quorate.sites import messages
from quorate.sites.messages import PeerView

Entry = tuple[Report, PeerView]


class Teller:
    """Builds this site's messages. Methods raise CfsError."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._flushed: dict[str, Ownership | None] = {}

    def flush_absence(self, link_ids: Collection[str]) -> None:
        """Call before saying that this site has no such guests: a power cut must not revive a standby."""
        if any(self._flushed.get(each, True) is not None for each in link_ids):
            flush(self._host.cfs)
            known = {each: value for each, value in self._flushed.items() if value is not None}
            self._flushed = {**known, **dict.fromkeys(link_ids)}

    def entries(self, links: Mapping[int, Link], statuses: Mapping[str, NodeStatus]) -> dict[str, object]:
        """A power cut must not undo what the other site was told, so new states are flushed first."""
        cfs, now = self._host.cfs, self._host.clock.now()
        if any(self._flushed.get(link.id) != link.ownership for link in links.values()):
            flush(cfs)
            self._flushed |= {link.id: link.ownership for link in links.values()}
        nodes = {vmid: guest.node for vmid, guest in cfs.guests().items() if vmid in links}
        return {
            link.id: [
                messages.encode(ownership.report(link.ownership)),
                messages.encode(_view(vmid, link, nodes.get(vmid, ""), statuses, now)),
            ]
            for vmid, link in links.items()
        }


def parse_entries(fields: Mapping[str, Any]) -> dict[str, Entry | None]:
    """None stands for a guest that the other site does not have. Raises what `MALFORMED` lists."""
    return {
        messages.token(link): None
        if entry is None
        else (messages.parse_report(entry[0]), messages.parse_view(entry[1]))
        for link, entry in messages.mapping(fields["guests"]).items()
    }


def absorb(host: Host, vmid: int, link: Link, theirs: Report, view: PeerView) -> Link:
    """Apply the other site's report; the guest's node then follows the link. Raises CfsError, OSError."""

    def observed(old: Link) -> Link:
        new = replace(old, ownership=ownership.observe(old.ownership, theirs))
        if old.ownership.role is Role.ARRIVING and new.ownership.role is Role.OWNER:
            clearance.add_mark(host.settings, clearance.mark_of(new))
            return replace(new, is_sending=not new.is_migration, should_start=view.should_start, problem="")
        if old.ownership.role is Role.ARRIVING and new.ownership.role is Role.STANDBY:
            return replace(new, problem=f"the other site refuses: {view.refusal or 'try again'}")
        if new.ownership.request not in (0, old.ownership.request):
            return replace(new, is_live=view.is_live)
        return new

    if ownership.observe(link.ownership, theirs) == link.ownership:
        return link
    changed = store.change_link(host.cfs, vmid, link.id, observed)
    if changed.ownership.role is not link.ownership.role:
        host.out.line(
            f"guest {vmid}: this site was {link.ownership.role}, and is now {changed.ownership.role}"
        )
    return changed


def _view(vmid: int, link: Link, node: str, statuses: Mapping[str, NodeStatus], now: float) -> PeerView:
    """A standby's age counts in whole minutes, so that an idle link repeats itself and compresses."""

    def age(time: float | None, unit: int = 1) -> int:
        return max(0, math.ceil((now - time) / unit) * unit) if time else -1

    status = statuses.get(node, NodeStatus())
    view = PeerView(vmid=vmid, is_offline=node not in statuses)
    if link.ownership.role in (Role.OWNER, Role.RELEASED):
        sent = status.sent.get(link.id, {})
        return replace(
            view,
            is_sending=link.is_sending,
            should_start=link.should_start,
            max_loss=link.max_loss,
            problem=sent.get("error", ""),
            refusal=link.problem,
            state=sent.get("state", ""),
            age=age(sent.get("time")),
        )
    standby = status.standbys.get(link.id, {})
    return replace(
        view,
        is_live=link.is_live and link.ownership.role is Role.ARRIVING,
        problem=standby.get("problem", ""),
        state=standby.get("state", ""),
        age=age(copy_time(statuses, node, link.id), 60),
        points=standby.get("points", 0),
        oldest_point=int(standby.get("oldest_point", 0)),
        rehearsed=link.rehearsal.get("time", 0),
        rewound=standby.get("rewound", 0),
        rehearsal_error=link.rehearsal.get("error", ""),
        dropped=link.dropped,
        blockers=standby.get("blockers", []),
    )
