"""Begins and ends the sending of guests to a site. Runs on any node; functions raise QuorateError."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.base.throttle import ProgressTimer
from quorate.base.units import render_bytes
from quorate.cfs.peers import nodes_without_sites
from quorate.cfs.sites import store
from quorate.config.sites.ownership import Ownership, Role
from quorate.config.sites.records import Link, Site
from quorate.guests.core.config.reader import ConfigReader
from quorate.guests.core.lifecycle import INTERRUPTED
from quorate.node.host import Host
from quorate.schema.plans import Effect, Kind, Plan, note, sentence
from quorate.sites.description import Disk, describe
from quorate.sites.errors import SiteError
from quorate.sites.messages import MAX_GUESTS
from quorate.sites.overview import GuestState, Overview
from quorate.sites.pairing import links_of, require_site
from quorate.sites.sending.selection import select_disks
from quorate.storage.names import StorageError
from quorate.storage.storages import Storages

POLL_SECONDS: Final = 0.5
IDLE_SECONDS: Final = 120.0
"""How long the task waits while none of its guests is being sent."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    vmids: Sequence[int]
    site: str
    max_loss: int | None = None
    wait: int | None = None


def plan(host: Host, request: Request) -> Plan:
    site, effects, blockers = require_site(host, request.site), list[Effect](), list[str]()
    if not site.id:
        blockers.append(f"Site '{site.name}' has not used its invitation yet.")
    if site.migration:
        blockers.append(f"Site '{site.name}' only serves a migration.")
    blockers += old_nodes(host)
    if len({*links_of(host, site), *request.vmids}) > MAX_GUESTS:
        blockers.append(f"At most {MAX_GUESTS} guests can be linked to one site.")
    for vmid in request.vmids:
        try:
            if dropped := _check(host, site, vmid):
                effects.append(note(f"these options of guest {vmid} stay behind: {', '.join(dropped)}", vmid))
        except (SiteError, StorageError) as err:
            blockers.append(sentence(f"guest {vmid} cannot be sent: {err}"))
    steps = tuple(
        f"Send guest {vmid} to site '{site.name}', and keep sending its writes." for vmid in request.vmids
    )
    return Plan(steps=steps, effects=tuple(effects), blockers=tuple(blockers))


def protect(host: Host, request: Request) -> None:
    """Return once the other site has a copy of each guest."""
    site, began = require_site(host, request.site), host.clock.now()
    options = {key: value for key in ("max_loss", "wait") if (value := getattr(request, key)) is not None}
    for vmid in request.vmids:
        with store.link_lock(host.cfs, vmid):
            _check(host, site, vmid)
            if (link := store.read_link(host.cfs, vmid, fresh=True)) is None or link.site != site.id:
                owner = Ownership(role=Role.OWNER, epoch=secrets.token_hex(16))
                link = Link(
                    id=secrets.token_hex(16), site=site.id, ownership=owner, phase="active", is_home=True
                )
            store.write_link(host.cfs, vmid, replace(link, is_sending=True, problem="", **options))

    def announce(guest: GuestState) -> None:
        lacks = f"; it lacks {', '.join(guest.peer['dropped'])}" if guest.peer.get("dropped") else ""
        host.out.line(f"guest {guest.vmid} has the standby {guest.peer['vmid']} at site '{site.name}'{lacks}")

    if failures := await_copies(host, [*request.vmids], began, announce):
        raise SiteError(
            "\n".join(["not protected yet; the runs are repeated until they succeed:", *failures])
        )


def old_nodes(host: Host) -> list[str]:
    """Return a blocker if a node could start a guest that another site owns."""
    old = ", ".join(node for node in nodes_without_sites(host.cfs) if host.cfs.members().nodes[node].online)
    return [f"Node {old} runs Proxmox VE or an older quorate, and would ignore the sites."] if old else []


def plan_unprotect(host: Host, vmids: Sequence[int]) -> Plan:
    text = "Guest {} is no longer sent. Its standby stays until it is destroyed at the other site."
    return Plan(
        effects=tuple(
            Effect(Kind.BREAK, f"guest {vmid}", text.format(vmid), vmid) for vmid in sent(host, vmids)
        )
    )


def unprotect(host: Host, vmids: Sequence[int]) -> list[str]:
    """Return what was done."""
    lines = []
    for vmid, link in sent(host, vmids).items():
        store.change_link(host.cfs, vmid, link.id, lambda old: replace(old, is_sending=False))
        lines.append(
            f"guest {vmid}: no longer sent to the other site. Until its standby is destroyed there, a"
            " start after a power cut still needs that site's response"
        )
    return lines


def sent(host: Host, vmids: Sequence[int]) -> dict[int, Link]:
    links = store.read_links(host.cfs, vmids)[0]
    return {
        vmid: link for vmid, link in links.items() if link.is_sending and link.ownership.role is Role.OWNER
    }


def _check(host: Host, site: Site, vmid: int) -> tuple[str, ...]:
    """Return the options that stay behind."""
    if (guest := host.cfs.guests_fresh().get(vmid)) is None:
        raise SiteError("it does not exist")
    if (link := store.read_link(host.cfs, vmid)) is not None:
        if not link.ownership.may_run:
            raise SiteError("this site does not own it")
        if link.site != site.id and (other := store.site_of(host.cfs, link)) is not None:
            raise SiteError(f"it has a standby at site '{other.name}': unprotect it, and destroy that first")
    file = ConfigReader(host, vmid, guest.kind).read(guest.node)
    if (lock := file.current.values.get("lock")) in (*INTERRUPTED, "standby"):
        raise SiteError(f"it is locked ({lock})")
    selected = select_disks(Storages(host), guest.kind, file, guest.node)
    return describe(guest.kind, file, {key: Disk(key, 0, "", "") for key in selected}).dropped


def await_copies(
    host: Host, waiting: list[int], began: float, announce: Callable[[GuestState], None]
) -> list[str]:
    """Wait for a run of each guest that has begun after ``began``; return the failures."""
    timer, failures, active = ProgressTimer(clock=host.clock), [], host.clock.monotonic()
    while waiting:
        host.clock.sleep(POLL_SECONDS)
        overview, is_due = Overview(host), timer.is_due()
        for guest in [overview.guest(vmid) for vmid in waiting]:
            run = guest.sent
            if run.get("time", 0) >= began and run.get("state") == guest.peer.get("state"):
                announce(guest)
            elif run.get("failed", 0) >= began:
                failures.append(f"guest {guest.vmid}: {run['error']}")
            else:
                if run.get("running"):
                    active = host.clock.monotonic()
                    if is_due:
                        host.out.line(f"guest {guest.vmid}: sent {render_bytes(run.get('written', 0))}")
                continue
            waiting.remove(guest.vmid)
        if host.clock.monotonic() - active > IDLE_SECONDS:
            failures += (
                f"guest {vmid}: no run has begun: see 'pvesr site status {vmid}'" for vmid in waiting
            )
            break
    return failures
