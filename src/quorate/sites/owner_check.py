"""Lets the site that wants a guest ask its owner what would keep the guest there. It changes nothing."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing
from typing import Any, Final

from quorate.config.guest import GuestFile
from quorate.config.sites.records import Link
from quorate.guests.core.config.reader import ConfigReader
from quorate.guests.core.config.store import check_lock
from quorate.guests.core.errors import GuestError
from quorate.node.host import Host
from quorate.sites import messages
from quorate.sites.connection import Connection
from quorate.sites.errors import one_line
from quorate.sites.link.sockets import open_stream
from quorate.sites.live.offer import owner_blockers
from quorate.sites.overview import offline_nodes

REQUEST: Final = "check"
RESPONSE_SECONDS: Final = 20.0
"""Less than an API call may take."""


def ask(host: Host, site: str, links: Mapping[str, bool]) -> dict[str, str]:
    """Return the reasons by link. ``links``: whether each guest is to move live. Raises SiteError."""
    with closing(open_stream(host, site)) as stream:
        connection = Connection(stream, site, host.clock, RESPONSE_SECONDS)
        connection.send({"request": REQUEST, "links": dict(links)})
        with connection.parsing():
            reasons = messages.mapping(connection.receive()[0]["reasons"])
            return {link: one_line(reasons[link]) for link in links if link in reasons}


def parse_request(fields: Mapping[str, Any]) -> dict[str, bool]:
    """Raises what `MALFORMED` lists."""
    return {messages.token(link): live is True for link, live in messages.mapping(fields["links"]).items()}


def respond(host: Host, links: Mapping[int, Link], is_live: Mapping[str, bool]) -> dict[str, object]:
    """Runs on any node of the owner. Raises CfsError, GuestError."""
    guests, offline, reasons = host.cfs.guests_fresh(), offline_nodes(host.cfs), {}
    for vmid, link in links.items():
        if vmid in guests and guests[vmid].node in offline:
            reasons[link.id] = "its node is offline: wait for it, or add '--force'"
        elif vmid in guests and link.is_active:  # otherwise a move has begun, and holds the lock itself
            file = ConfigReader(host, vmid, guests[vmid].kind).read(guests[vmid].node)
            if reason := _reason(guests[vmid].kind, file, is_live=is_live[link.id]):
                reasons[link.id] = reason
    return {"reasons": reasons}


def _reason(kind: str, file: GuestFile, *, is_live: bool) -> str:
    try:
        check_lock(kind, file)
    except GuestError as err:
        return str(err)
    return "; ".join(owner_blockers(file.current.values)) if is_live else ""
