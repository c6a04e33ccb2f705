"""Lets a guest start only at the site that owns it. Raises GuestError."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from quorate.base.errors import raising
from quorate.base.waiting import wait_until
from quorate.cfs.errors import CfsError
from quorate.cfs.guest_records.table import SITE_LINKS
from quorate.guests.core.errors import GuestError
from quorate.node.host import Host

if TYPE_CHECKING:
    from quorate.config.sites.records import Link

CLEARANCE_SECONDS: Final = 30.0
"""How long after a boot starts wait for the other site. It normally responds within three seconds."""
SHORTEST_WAIT: Final = 5.0
POLL_INTERVAL: Final = 0.1


def refuse_resume(host: Host, vmid: int) -> None:
    """Refuse to resume the paused copy that each site has during a live move."""
    if host.cfs.exists(SITE_LINKS.at(vmid)):
        from quorate.cfs.sites import store

        with raising(GuestError, CfsError):
            if (link := store.read_link(host.cfs, vmid, fresh=True)) is not None and not link.is_active:
                raise GuestError(f"guest {vmid} is moving between the sites: see 'pvesr site status {vmid}'")


def refuse_linked(host: Host, vmid: int, action: str) -> None:
    """Refuse a change after which the guest could neither be sent nor taken over."""
    if host.cfs.exists(SITE_LINKS.at(vmid)):
        from quorate.cfs.sites import store

        with raising(GuestError, CfsError):
            link = store.read_link(host.cfs, vmid, fresh=True)
            if link is not None and (site := store.site_of(host.cfs, link)) is not None:
                raise GuestError(
                    f"{action}, because guest {vmid} has a standby at site '{site.name}': stop sending it and"
                    " destroy the standby there, or use a clone"
                )


def require_ownership(host: Host, vmid: int) -> None:
    """Refuse to start a guest that the other site owns, or may have taken while this one was down."""
    if not host.cfs.exists(SITE_LINKS.at(vmid)):
        return
    from quorate.cfs.sites import clearance, store

    def is_decided() -> bool:
        link = store.read_link(host.cfs, vmid, fresh=True)
        return link is None or not link.is_active or clearance.is_cleared(host.settings, link)

    with raising(GuestError, CfsError, OSError):
        if not is_decided() and (link := store.read_link(host.cfs, vmid)) is not None:
            waited = host.clock.now() - clearance.first_wait(host.settings)
            limit = max(SHORTEST_WAIT, CLEARANCE_SECONDS - waited) if link.wait < 0 else link.wait - waited
            wait_until(is_decided, min(limit, CLEARANCE_SECONDS), POLL_INTERVAL, host.clock)
        if (link := store.read_link(host.cfs, vmid, fresh=True)) is None:
            return
        site = store.site_of(host.cfs, link)
        name, override = f"site '{site.name}'" if site else "another site", f"pvesr site takeover {vmid}"
        if not link.is_active:
            if link.ownership.request or link.ownership.grant or link.ownership.may_run:
                raise GuestError(f"guest {vmid} is moving between the sites: see 'pvesr site status {vmid}'")
            raise GuestError(f"guest {vmid} belongs to {name}: '{override}' moves it here")
        if not clearance.is_cleared(host.settings, link):
            if not _has_waited(host, link):
                clearance.note_waiting(host.settings, vmid)
                raise GuestError(
                    f"guest {vmid} is not started, because {name} may have taken it over and does not"
                    " respond: see 'pvesr site status'. If you are sure that it does not run there, start it"
                    f" with '{override} --force'"
                )
            host.out.warning(f"{name} does not respond: if it has taken guest {vmid} over, it now runs twice")
        clearance.waiting_marker(host.settings, vmid).unlink(missing_ok=True)


def awaited_site(host: Host, vmid: int) -> str | None:
    """Return why a start would be refused on every node until the other site responds. Raises CfsError."""
    if not host.cfs.exists(SITE_LINKS.at(vmid)):
        return None
    from quorate.cfs.sites import clearance, store

    link = store.read_links(host.cfs, [vmid])[0].get(vmid)
    if (
        link is None
        or not link.is_active
        or clearance.is_cleared(host.settings, link)
        or _has_waited(host, link)
    ):
        return None
    return "waiting for the other site, which may have taken it over: see 'pvesr site status'"


def _has_waited(host: Host, link: Link) -> bool:
    from quorate.cfs.sites import clearance

    return 0 <= link.wait <= host.clock.now() - clearance.first_wait(host.settings)
