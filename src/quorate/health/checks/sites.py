"""Reports the links to other sites, and the problems of this node's guests that have a counterpart there."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from quorate.cfs.sites.store import DIRECTORY
from quorate.health.doctor.problems import Kind
from quorate.health.doctor.services import start_time
from quorate.health.doctor.trouble import CLUSTER, Trouble
from quorate.node.host import Host

if TYPE_CHECKING:
    from quorate.sites.overview import GuestState, Problem

SETTLE_SECONDS: Final = 60.0
"""After the start of pmxcfs, which has no status yet, until the link must be up."""


def check_sites(host: Host) -> list[Trouble]:
    """Touches no storage. Raises CfsError."""
    if not host.cfs.exists(DIRECTORY):
        return []
    from quorate.sites.overview import Overview

    overview = Overview(host)
    own = {vmid for vmid, guest in host.cfs.guests().items() if guest.node == host.node}
    troubles = [
        Trouble(Kind.SITE_RECORD_DAMAGED, text, (f"pvesr site status {vmid}",), f"guest/{vmid}")
        for vmid, text in overview.damaged.items()
        if vmid in own
    ]
    if 0 <= overview.now - (start_time(host, "pve-cluster") or 0) < SETTLE_SECONDS:
        return troubles
    for site in overview.sites.values():
        if site.id and (error := overview.link_error(site)):  # an invitation need not be used
            commands = ("pvesr site status", "journalctl -b -u pve-sites")
            troubles.append(Trouble(Kind.SITE_SILENT, f"site '{site.name}': {error}", commands, CLUSTER))
    return troubles + [each for guest in overview.guests() if guest.vmid in own for each in _troubles(guest)]


def _troubles(guest: GuestState) -> Iterator[Trouble]:
    vmid = guest.vmid
    for problem in guest.problems():
        is_of_link = problem.code == "silent" and guest.is_reported and not guest.is_in_contact
        if not is_of_link and (kind := _kind_of(problem)) is not None:
            yield Trouble(
                kind, f"guest {vmid}: {problem.text}", (f"pvesr site status {vmid}",), f"guest/{vmid}"
            )


def _kind_of(problem: Problem) -> Kind | None:
    """Return None for a move that is making progress."""
    if_error, otherwise = {
        "conflict": (Kind.SITE_CONFLICT, Kind.SITE_CONFLICT),
        "waiting": (Kind.SITE_START_WAITS, Kind.SITE_START_WAITS),
        "silent": (Kind.SITE_NODE_SILENT, Kind.SITE_NODE_SILENT),
        "late": (Kind.SITE_STANDBY_LATE, Kind.SITE_COPY_PENDING),
        "failing": (Kind.SITE_STANDBY_UNUSABLE, Kind.SITE_RUN_FAILED),
        "moving": (Kind.SITE_MOVE_STUCK, None),
        "unprotected": (Kind.SITE_NOT_SENT, Kind.SITE_NOT_SENT),
        "incomplete": (Kind.SITE_STANDBY_UNUSABLE, Kind.SITE_NICS_DISCONNECTED),
        "unfiltered": (Kind.SITE_FIREWALL_MISSING, Kind.SITE_FIREWALL_MISSING),
        "repaired": (Kind.SITE_STANDBY_REPAIRED, Kind.SITE_STANDBY_REPAIRED),
        "rewound": (Kind.SITE_NEWER_POINT, Kind.SITE_NEWER_POINT),
    }[problem.code]
    return if_error if problem.is_error else otherwise
