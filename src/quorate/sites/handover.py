"""The owner's half of a planned move: replicate, shut down, replicate again, release.

A live move pauses the guest instead; see `live.departure`.
"""

from __future__ import annotations

import secrets
from dataclasses import replace
from functools import partial
from typing import Final

from quorate.cfs.sites import store as records
from quorate.config.sites import ownership
from quorate.config.sites.records import MIGRATING, Link, Site
from quorate.guests.core.errors import ShutdownPendingError
from quorate.guests.core.guest import Guest
from quorate.guests.core.sites.runs import interrupt_site_run
from quorate.guests.core.startup import planned_shutdown_limit
from quorate.guests.migration import late_stop
from quorate.guests.qemu.run import late_restart
from quorate.guests.qemu.write_tracking.bitmaps import store_of
from quorate.sites import parking
from quorate.sites.errors import FAILURES, SiteError, one_line
from quorate.sites.kinds.table import KINDS
from quorate.sites.live import departure
from quorate.sites.sending.run import Sent, describe_guest, send_patiently
from quorate.sites.sending.selection import select_disks
from quorate.sites.standby.copy import Copy, write_copy
from quorate.storage.storages import Storages

SHORT_RUN_SECONDS: Final = 5.0
SMALL_RUN_BYTES: Final = 64 << 10
"""Such a run is slow for its fixed cost, as with many disks or a busy node, so no later one is shorter."""
MAX_ROUNDS: Final = 5
"""Runs before the shutdown, until one is short: the guest is down for as long as the next one takes."""
_RESTART_IF_LATE: Final = {"qemu": late_restart.request, "lxc": late_stop.watch}


def hand_over(guest: Guest, link: Link) -> None:
    """Grant the link's request, or decline it. Raises CfsError."""
    host, served = guest.config.host, link.ownership.request
    try:
        if (site := records.site_of(host.cfs, link)) is None or not link.is_sending:
            raise SiteError("it does not send the guest")
        interrupt_site_run(host, guest.vmid)
        if link.phase == MIGRATING:
            raise SiteError("the move was interrupted: try again")
        if link.phase == "active":
            guest.config.check_lock(guest.config.read())
            has_caught_up = _catch_up(guest, site, link)
            if link.is_live and not guest.is_stopped():
                if not KINDS[guest.kind].moves_live:
                    raise SiteError("only a VM can move while it runs")
                if not has_caught_up:
                    raise SiteError("it writes to its disks faster than the link carries it: try again later")
                departure.move(guest, site, link, partial(_grant, guest, link, served))
                return
        link = _halt(guest, link, served, site.migration.get("timeout"))
        _release(guest, link, served, send_patiently(host, guest.vmid, site, link))
    except FAILURES as err:
        host.out.line(f"guest {guest.vmid} stays at this site: {(problem := one_line(err))}")

        def declined(old: Link) -> Link:
            has_powered_off = link.phase != old.phase == MIGRATING and guest.is_stopped()
            return replace(
                old,
                ownership=ownership.decline(old.ownership, served),
                should_start=old.should_start and not has_powered_off,
                problem=problem,
            )

        records.change_link(host.cfs, guest.vmid, link.id, declined)


def _catch_up(guest: Guest, site: Site, link: Link) -> bool:
    """Return whether the runs have become as short as they can."""
    clock = guest.config.host.clock
    for _ in range(MAX_ROUNDS):
        began = clock.monotonic()
        is_small = send_patiently(guest.config.host, guest.vmid, site, link).written <= SMALL_RUN_BYTES
        if guest.is_stopped() or is_small or clock.monotonic() - began < SHORT_RUN_SECONDS:
            return True
    return False


def _halt(guest: Guest, link: Link, served: int, timeout: int | None) -> Link:
    host, is_running = guest.config.host, not guest.is_stopped()

    def halting(old: Link) -> Link:
        if old.ownership.request != served or not old.is_sending:
            raise SiteError("the move was withdrawn")
        was_running = is_running or (old.phase != "active" and old.should_start)
        return replace(old, phase="halting", should_start=was_running, problem="")

    link = parking.suspend_ha(guest, records.change_link(host.cfs, guest.vmid, link.id, halting), waits=True)
    if link.described:  # this process was killed after it had locked the config
        raise SiteError("the move was interrupted: try again")
    try:
        limit = planned_shutdown_limit(guest.config.read().current.values.get("startup", ""))
        guest.shutdown(timeout=limit if timeout is None else timeout, force=False, skiplock=False)
    except ShutdownPendingError:
        _RESTART_IF_LATE[guest.kind](host, guest.vmid)
        raise
    return link


def _release(guest: Guest, link: Link, served: int, sent: Sent) -> None:
    host = guest.config.host
    with guest.config.opened() as file:
        link = records.read_link(host.cfs, guest.vmid, fresh=True) or link
        selected = select_disks(Storages(host), guest.kind, file, host.node)
        with (store := store_of(host, guest.vmid)).locked():
            is_same = all(store.equals(volid, sent.state) for volid in selected.values())
        if (
            not (is_same and KINDS[guest.kind].are_current(host, guest.vmid, selected.values(), sent.state))
            or sent.description.is_running
            or describe_guest(guest, file, link, selected) != sent.description
        ):
            raise SiteError("the guest was changed during its last run: try again")
        parking.lock_config(guest, link, file)
    _grant(guest, link, served, sent)


def _grant(guest: Guest, link: Link, served: int, sent: Sent) -> Link:
    """The guest cannot run any more, and the other site has committed ``sent``."""
    cfs = guest.config.host.cfs
    known = (records.read_link(cfs, guest.vmid, fresh=True) or link).volumes()
    volumes = {number: known[number] for number in sent.description.disks}
    copy = Copy(state=sent.state, time=sent.time, description=sent.description, volumes=volumes, is_own=True)
    write_copy(guest.config, link, copy)

    def released(old: Link) -> Link:
        return replace(old, ownership=ownership.release(old.ownership, served, secrets.token_hex(16)))

    return records.change_link(cfs, guest.vmid, link.id, released)
