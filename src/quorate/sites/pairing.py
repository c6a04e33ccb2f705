"""Pairs this cluster with another, and changes and removes the pairing. Functions raise QuorateError."""

from __future__ import annotations

import asyncio
import hmac
import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

import aiohttp

from quorate.base.errors import raising
from quorate.base.json_text import parse_json
from quorate.base.waiting import wait_until
from quorate.cfs.peers import nodes_without_sites
from quorate.cfs.sites import store
from quorate.cfs.sites.status import NodeStatus, read_statuses
from quorate.config.sites.ownership import Role
from quorate.config.sites.records import PORT, Link, Site
from quorate.guests.migration.disks import parse_map
from quorate.node.host import Host
from quorate.sites import keys, messages
from quorate.sites.common_storage import MAX_IDENTITIES, common_storages, storage_identities
from quorate.sites.errors import SiteError, one_line
from quorate.sites.invitation import MAX_ADDRESSES, Invitation, with_port
from quorate.sites.link.endpoint import (
    CONNECT_SECONDS,
    MAX_PAIRING,
    PAIR_PATH,
    PAIR_SECONDS,
    describe_failure,
    key_digest,
)
from quorate.sites.standby.creation import ensure_pool
from quorate.sites.standby.storage import check_map

UNIT: Final = "pve-sites.service"
INVITATION_SECONDS: Final = 3600
START_SECONDS: Final = 20.0
MAX_SITES: Final = 16


def invite(host: Host, name: str, addresses: Sequence[str], options: Mapping[str, Any]) -> str:
    """Return a token. A site that is already paired keeps its key until the token is used."""
    cfs, secret = host.cfs, secrets.token_hex(16)
    members = [member.ip for _, member in sorted(cfs.members().nodes.items()) if member.ip]
    reachable = [*map(with_port, addresses or members or [host.local_ip()])][:MAX_ADDRESSES]
    _check_nodes(host)
    with store.sites_lock(cfs):
        site = _with_options(host, _site_or_new(host, name), options)
        invitation = Invitation(keys.own_id(cfs), reachable, keys.ensure_certificate(cfs), secret)
        expires = int(host.clock.now()) + INVITATION_SECONDS
        keys.write_keys(
            cfs, name, replace(keys.read_keys(cfs, name), invitation=key_digest(secret), expires=expires)
        )
        store.write_site(cfs, name, replace(site, is_invited=True))
    if not _await_daemon(host, lambda status: status.is_listening):
        status = read_statuses(cfs, host.clock.now()).get(host.node, NodeStatus())
        raise SiteError(f"{status.error or f'port {PORT} is not open'}: see 'journalctl -u pve-sites'")
    return invitation.to_text()


def redeem(host: Host, name: str, secret: str, body: bytes) -> None:
    """Serve the other site's `join`. Also raises what `connection.MALFORMED` lists."""
    cfs, request = host.cfs, messages.mapping(parse_json(body))
    their_id, key = messages.token(request["site"]), messages.token(request["key"])
    with store.sites_lock(cfs):
        known = keys.read_keys(cfs, name)
        if not hmac.compare_digest(known.invitation, key_digest(secret)) or known.expires < host.clock.now():
            raise SiteError("the token was used, or has expired")
        site = _identified(host, store.read_sites(cfs)[name], their_id)
        if common := common_storages(host, request["storages"][:MAX_IDENTITIES]):
            raise SiteError(
                f"its storage '{common[0]}' is also one of this cluster, so each site would take the other's"
                " disks for its own: remove it from one of them"
            )
        keys.write_keys(cfs, name, keys.Keys(digest=key_digest(key)))
        store.write_site(cfs, name, replace(site, addresses=[], fingerprint="", is_invited=False))
    ensure_pool(host, site)


def join(host: Host, name: str, invitation: Invitation, options: Mapping[str, Any]) -> bool:
    """Return whether the link has come up."""
    cfs, key, began = host.cfs, secrets.token_hex(16), host.clock.now()
    _check_nodes(host)
    with store.sites_lock(cfs):
        site = _identified(host, _with_options(host, _site_or_new(host, name), options), invitation.site)
        request = {"site": keys.own_id(cfs), "key": key, "storages": storage_identities(host)}
    asyncio.run(_request_pairing(invitation, request))
    with store.sites_lock(cfs):
        keys.write_keys(cfs, name, keys.Keys(key=key))
        store.write_site(
            cfs, name, replace(site, addresses=invitation.addresses, fingerprint=invitation.fingerprint)
        )
    ensure_pool(host, site)
    return await_contact(host, name, began)


def add_for_migration(host: Host, site: Site, *, key: str = "", digest: str = "") -> None:
    """Pair for one guest. The source has the ``key``, and the target its ``digest``."""
    with store.sites_lock(host.cfs):
        if _site_or_new(host, site.name).id or any(
            each.id == site.id for each in store.read_sites(host.cfs).values()
        ):
            raise SiteError(f"another migration with this VMID has not ended: see site '{site.name}'")
        keys.write_keys(host.cfs, site.name, keys.Keys(key=key, digest=digest))
        store.write_site(host.cfs, site.name, site)
    host.run(["systemctl", "start", UNIT], check=False)


def await_contact(host: Host, name: str, began: float, timeout: float = START_SECONDS) -> bool:
    """Return whether this node has had an exchange with the site since ``began``."""
    return _await_daemon(host, lambda status: status.contacts.get(name, {}).get("time", 0) >= began, timeout)


def update(host: Host, name: str, options: Mapping[str, Any]) -> None:
    with store.sites_lock(host.cfs):
        store.write_site(host.cfs, name, _with_options(host, require_site(host, name), options))


def remove(host: Host, name: str) -> None:
    """Standbys stay. The links stay too, so that no guest runs twice if the sites are paired again."""
    cfs = host.cfs
    with store.sites_lock(cfs):
        site = require_site(host, name)
        store.write_site(cfs, name, None)
        keys.write_keys(cfs, name, None)

    def without_site(old: Link) -> Link:
        if old.ownership.role is not Role.OWNER:
            return replace(old, is_sending=False)
        return replace(old, is_sending=False, ownership=replace(old.ownership, is_disclosed=False))

    for vmid, link in links_of(host, site).items():
        store.change_link(cfs, vmid, link.id, without_site)


def require_site(host: Host, name: str) -> Site:
    if name not in (sites := store.read_sites(host.cfs)):
        known = f"there are {', '.join(sites)}" if sites else "pair one with 'pvesr site invite'"
        raise SiteError(f"there is no site '{name}': {known}")
    return sites[name]


def links_of(host: Host, site: Site) -> dict[int, Link]:
    return {vmid: link for vmid, link in store.read_links(host.cfs)[0].items() if link.site == site.id}


def _check_nodes(host: Host) -> None:
    host.cfs.require_quorate()
    if nodes := [node for node in nodes_without_sites(host.cfs) if node != host.node]:
        raise SiteError(
            f"node {', '.join(nodes)} could start a guest that the other site owns, since it is offline, or"
            " runs Proxmox VE or an older quorate: start or upgrade it first"
        )


def _site_or_new(host: Host, name: str) -> Site:
    if name not in (sites := store.read_sites(host.cfs)) and len(sites) >= MAX_SITES:
        raise SiteError(f"a cluster can have at most {MAX_SITES} other sites")
    return sites.get(name, Site(name=name))


def _identified(host: Host, site: Site, their_id: str) -> Site:
    if their_id == keys.own_id(host.cfs):
        raise SiteError("the token is this cluster's own: use it on a node of the other cluster")
    for other in store.read_sites(host.cfs).values():
        if other.id == their_id and other.name != site.name:
            raise SiteError(f"the two clusters are paired already, under the name '{other.name}'")
    if site.id not in ("", their_id):
        raise SiteError(
            f"the name '{site.name}' belongs to another cluster: remove that site, or use a new name"
        )
    return replace(site, id=their_id)


def _with_options(host: Host, site: Site, options: Mapping[str, Any]) -> Site:
    changed = replace(site, **options)
    with raising(lambda text: SiteError(f"invalid map, expected NEW or OLD:NEW,...: {text}"), ValueError):
        storages, bridges = parse_map(changed.target_storage), parse_map(changed.target_bridge)
    if "target_storage" in options:
        check_map(host, storages)
    if "1" in (changed.target_storage, changed.target_bridge) or any(
        len(each) > 15 for each in bridges.values()
    ):
        raise SiteError("invalid map: name each storage or bridge of this site, such as vmbr0 or vmbr1:vmbr5")
    if changed.addresses != site.addresses and not (site.addresses and changed.addresses):
        raise SiteError("only the site that has joined has addresses, and it needs at least one")
    return replace(changed, addresses=[*map(with_port, changed.addresses)])


async def _request_pairing(invitation: Invitation, request: Mapping[str, object]) -> None:
    pinned, failures = aiohttp.Fingerprint(bytes.fromhex(invitation.fingerprint)), []
    timeout = aiohttp.ClientTimeout(total=PAIR_SECONDS, connect=CONNECT_SECONDS)
    headers = {"Authorization": f"Bearer {invitation.secret}"}
    async with aiohttp.ClientSession(timeout=timeout, auto_decompress=False) as client:
        for address in invitation.addresses:
            url = f"https://{address}{PAIR_PATH}"
            try:
                async with client.post(
                    url, json=request, headers=headers, ssl=pinned, allow_redirects=False
                ) as response:
                    if response.status == 401:
                        raise SiteError("the token was used, or has expired: run 'pvesr site invite' again")
                    response.raise_for_status()
                    result = messages.mapping(parse_json(await response.content.read(MAX_PAIRING)))
                if result.get("paired") is not True:
                    raise SiteError(f"the other site refuses: {one_line(result.get('error'))}")
                return
            except (aiohttp.ClientError, OSError, ValueError) as err:
                failures.append(f"{address}: {describe_failure(err)}")
    raise SiteError(
        f"unable to reach the other site ({'; '.join(failures)}): open that TCP port there, or invite with"
        " '--address'. If only this site is reachable, invite here instead"
    )


def _await_daemon(host: Host, is_ready: Callable[[NodeStatus], bool], timeout: float = START_SECONDS) -> bool:
    """The other nodes' status daemons start theirs."""
    host.run(["systemctl", "start", UNIT], check=False)

    def is_done() -> bool:
        status = read_statuses(host.cfs, host.clock.now()).get(host.node)
        return status is not None and is_ready(status)

    return wait_until(is_done, timeout, 0.1, host.clock)
