"""Keeps exchanging the reports of this node's guests with one site, and records what the site responds."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing
from dataclasses import fields
from typing import Final, NoReturn

from quorate.base.failures import Failures
from quorate.cfs.guest_records.table import WRITE_TOKEN
from quorate.cfs.sites import clearance, store
from quorate.cfs.sites.status import read_statuses
from quorate.config.sites import ownership
from quorate.config.sites.ownership import Role
from quorate.config.sites.records import Link, Site
from quorate.node.host import Host
from quorate.sites import exchange
from quorate.sites.connection import Connection
from quorate.sites.errors import FAILURES, one_line
from quorate.sites.link.sockets import open_stream
from quorate.sites.messages import PeerView
from quorate.sites.overview import GONE
from quorate.sites.service.board import Board
from quorate.sites.service.wakeups import Wakeups, listening

OWNER_SECONDS: Final = 5.0
"""Between exchanges. A guest that was taken over stops this long after the sites have contact again."""
EXCHANGES_PER_LIMIT: Final = 5
"""Within a guest's ``max-loss``, since only an exchange confirms the standby of an idle guest."""
STANDBY_SECONDS: Final = 15.0
RESPONSE_SECONDS: Final = 20.0
RETRY_SECONDS: Final = 0.5


def keep_exchanging(host: Host, board: Board, site: Site) -> NoReturn:
    with listening(host.cfs) as wakeups:
        _keep_exchanging(host, board, site, wakeups)


def _keep_exchanging(host: Host, board: Board, site: Site, wakeups: Wakeups) -> NoReturn:
    teller, failures, what, reported = exchange.Teller(host), Failures(), f"reach site '{site.name}'", ""
    while True:
        try:
            with closing(open_stream(host, site.name)) as stream:
                connection = Connection(stream, site.name, host.clock, RESPONSE_SECONDS)
                while True:
                    serial = store.read_serial(host.cfs)
                    pause = _exchange(host, board, site, connection, teller)
                    board.post("contacts", {site.name: {"time": host.clock.now(), "error": (reported := "")}})
                    failures.ended(what)
                    _await_change(host, wakeups, serial, pause)
        except FAILURES as err:
            failures.began(what, err, warn=False)  # health reports an outage that lasts
            if one_line(err) != reported:
                board.post("contacts", {site.name: {"error": (reported := one_line(err))}})
            host.clock.sleep(RETRY_SECONDS)


def _await_change(host: Host, wakeups: Wakeups, serial: object, seconds: float) -> None:
    end = host.clock.monotonic() + seconds
    while (left := end - host.clock.monotonic()) > 0:
        wakeups.request()
        if store.read_serial(host.cfs) != serial:
            return
        wakeups.sleep(left)


def _exchange(host: Host, board: Board, site: Site, connection: Connection, teller: exchange.Teller) -> float:
    """Return the seconds until the next one."""
    cfs = host.cfs
    cfs.require_quorate()
    local = [vmid for vmid, guest in cfs.guests().items() if guest.node == host.node]
    links = {vmid: link for vmid, link in store.read_links(cfs, local)[0].items() if link.site == site.id}
    connection.send(
        {"request": "exchange", "guests": teller.entries(links, read_statuses(cfs, host.clock.now()))}
    )
    response = connection.receive()[0]
    with connection.parsing():
        entries = exchange.parse_entries(response)
    peers = {
        link.id: _note_response(host, vmid, link, entries[link.id])
        for vmid, link in links.items()
        if link.id in entries
    }
    board.post("peers", peers)
    is_passive = all(link.ownership.role is Role.STANDBY for link in links.values())
    if is_passive:
        return STANDBY_SECONDS
    return min(OWNER_SECONDS, *(link.max_loss / EXCHANGES_PER_LIMIT for link in links.values()))


def _note_response(host: Host, vmid: int, told: Link, entry: exchange.Entry | None) -> Mapping[str, object]:
    report, view = entry or (None, PeerView())
    link = told if report is None else exchange.absorb(host, vmid, told, report, view)
    is_answer = link.ownership.epoch == told.ownership.epoch
    if (
        is_answer
        and ownership.gives_clearance(link.ownership, report)
        and not clearance.is_cleared(host.settings, link)
    ):
        clearance.add_mark(host.settings, clearance.mark_of(link))
    was_taken = (
        link.ownership.claim and not link.ownership.is_disclosed
    )  # its recovery points are still needed
    if report is None and link.is_settled and link.is_active and not (link.is_sending or was_taken):
        _unlink(host, vmid, link)
    return {
        **{each.name: getattr(view, each.name) for each in fields(view)},
        "time": host.clock.now(),
        "role": GONE if report is None else report.role,
        "is_conflict": is_answer and ownership.is_conflict(link.ownership, report),
    }


def _unlink(host: Host, vmid: int, link: Link) -> None:
    """The standby of a guest that is no longer sent was destroyed, so the guest is free of the site."""
    with store.link_lock(host.cfs, vmid):
        if store.read_link(host.cfs, vmid, fresh=True) == link:
            store.write_link(host.cfs, vmid, None)
            host.cfs.remove(WRITE_TOKEN.at(vmid))
