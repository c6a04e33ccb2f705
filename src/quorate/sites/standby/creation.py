"""Creates the standby for a guest that the other site sends for the first time."""

from __future__ import annotations

from contextlib import nullcontext
from functools import partial
from typing import Final

from quorate.access.changes import add_pool, change_members
from quorate.access.store import change_users
from quorate.cfs.sites import store
from quorate.config.sites.records import STANDBY_LOCK, Link, Site
from quorate.guests.core import lifecycle
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.free_ids import reserve_id
from quorate.guests.core.pool_limits.admission import admission
from quorate.node.host import Host
from quorate.sites.description import Description
from quorate.sites.errors import SiteError
from quorate.sites.messages import MAX_GUESTS

FIRST_VMID: Final = 100
LAST_VMID: Final = 999_000_000
"""Temporary guests have the higher ones."""
VMID_OFFSET: Final = 10_000
"""For a VMID that is taken. The next free one would displace the other site's next guest, and so on."""


def create_standby(host: Host, site: Site, link_id: str, description: Description) -> tuple[int, Link]:
    """Create it on this node, without disks; return its VMID and link. Raises QuorateError."""
    if sum(link.site == site.id for link in store.read_links(host.cfs)[0].values()) >= MAX_GUESTS:
        raise SiteError(f"this site has {MAX_GUESTS} guests of that one, which is the limit")
    ensure_pool(host, site)
    vmid = _free_vmid(host, description.vmid)
    return vmid, create_linked(host, site, link_id, vmid, description.kind, site.pool)


def create_linked(host: Host, site: Site, link_id: str, vmid: int, kind: str, pool: str | None) -> Link:
    """As `create_standby`, with this VMID."""
    config, link = ConfigStore(host, vmid, kind), Link(id=link_id, site=site.id)
    joining = nullcontext() if pool is None else lifecycle.joining_pool(partial(_join_pool, host, pool, vmid))
    with config.lock(), admission(host, vmid, pool), joining:
        lifecycle.reserve_vmid(config, STANDBY_LOCK)
        with store.link_lock(host.cfs, vmid):
            store.write_link(host.cfs, vmid, link)
    host.out.line(f"created {config.label} {vmid} as a standby for site '{site.name}'")
    return link


def ensure_pool(host: Host, site: Site) -> None:
    """Create the pool whose limits are the site's quota. Raises CfsError."""
    with change_users(host.settings) as (users, _):
        if site.pool not in users.pools:
            add_pool(users, site.pool, f"The guests of site {site.name}")


def _join_pool(host: Host, pool: str, vmid: int) -> None:
    with change_users(host.settings) as (users, _):
        change_members(users, pool, [str(vmid)], [], allow_move=True)


def _free_vmid(host: Host, wanted: int) -> int:
    if not FIRST_VMID <= wanted < LAST_VMID - VMID_OFFSET:
        wanted = FIRST_VMID
    for lower, upper in ((wanted, wanted + 1), (wanted + VMID_OFFSET, LAST_VMID)):
        if (vmid := reserve_id(host.cfs, lower, upper, host.clock)) is not None:
            return vmid
    raise SiteError("no VMID is free")
