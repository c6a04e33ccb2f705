"""Serves one stream that the other site has opened: exchanges, a check, one run, or a live move's memory."""

from __future__ import annotations

import json
import select
import socket
import threading
from collections.abc import Collection, Mapping
from contextlib import closing, suppress
from typing import Any, Final

from quorate.base.json_text import parse_json
from quorate.cfs.log import record
from quorate.cfs.sites import store
from quorate.cfs.sites.status import read_statuses
from quorate.config.sites.records import Link, Site
from quorate.guests.core.replicas.errors import BusyError
from quorate.guests.replication.bitmaps import wire
from quorate.guests.replication.bitmaps.heartbeat import Heartbeat
from quorate.guests.workflows.registry import load_guest
from quorate.node.host import Host
from quorate.sites import exchange, messages, owner_check, pairing
from quorate.sites.connection import MALFORMED, RUN_SILENCE, Connection
from quorate.sites.description import Description, accept, nics_of
from quorate.sites.errors import FAILURES, RunInterruptedError, SiteError, one_line
from quorate.sites.kinds.table import KINDS
from quorate.sites.link.endpoint import MAX_PAIRING
from quorate.sites.link.sockets import OPEN_SECONDS, connect_to_node, session_socket
from quorate.sites.live import arrival
from quorate.sites.live.offer import parse_offer
from quorate.sites.service.board import Board
from quorate.sites.service.link_index import find_links
from quorate.sites.service.upkeep import standby_entry
from quorate.sites.settling import settle
from quorate.sites.standby.creation import create_standby
from quorate.sites.standby.privileges import check_privileged
from quorate.sites.standby.run import IncomingRun
from quorate.sites.standby.storage import choose_node

EXCHANGE_SILENCE: Final = 120.0
MAX_HEADER: Final = 256
_RELAY_BYTES: Final = 256 << 10


def serve(host: Host, board: Board, stream: socket.socket) -> None:
    """The link's process, or another node, has authenticated the site. Raises OSError."""
    with stream, suppress(*MALFORMED):
        stream.settimeout(OPEN_SECONDS)
        with stream.makefile("rb", buffering=0) as file:
            header = parse_json(file.readline(MAX_HEADER))
        if "invitation" in header:
            _pair(host, stream, str(header["site"]), str(header["invitation"]))
        elif (site := store.read_sites(host.cfs).get(header["site"])) is not None and site.id:
            _Session(host, board, stream, site, is_relayed="relayed" in header).serve()


class _Session:
    def __init__(
        self, host: Host, board: Board, stream: socket.socket, site: Site, *, is_relayed: bool
    ) -> None:
        self._host, self._board, self._stream, self._site = host, board, stream, site
        self._is_relayed, self._writing = is_relayed, threading.Lock()
        self._connection = Connection(stream, site.name, host.clock, EXCHANGE_SILENCE)
        self._heartbeat = Heartbeat(lambda: self._send({"busy": 1}), is_limited=False)

    def serve(self) -> None:
        try:
            fields = self._connection.receive()[0]
            if fields.get("request") == "run":
                self._run(fields)
            elif fields.get("request") == "migrate":
                self._migrate(fields)
            elif fields.get("request") == owner_check.REQUEST:
                self._check(fields)
            else:
                self._exchanges(fields)
        except FAILURES as err:
            with suppress(SiteError):  # the stream is closed, which is how exchanges end
                is_interrupted = isinstance(err, RunInterruptedError | BusyError)
                self._send({"error": one_line(err), "interrupted": is_interrupted})

    def _exchanges(self, fields: Mapping[str, Any]) -> None:
        host, teller, responded = self._host, exchange.Teller(self._host), 0.0
        while True:
            with self._connection.parsing():
                entries = exchange.parse_entries(fields)
            host.cfs.require_quorate()
            links, is_complete = self._links(entries)
            known, confirmed = dict[int, Link](), dict[str, tuple[str, float]]()
            for link_id, entry in entries.items():
                if link_id in links and entry is not None:
                    vmid, link = links[link_id]
                    known[vmid] = exchange.absorb(host, vmid, link, *entry)
                    # The request may have waited on its way, but was written after the last response
                    if responded and link.ownership.accepts_runs and entry[1].age >= 0:
                        confirmed[link_id] = entry[1].state, responded - entry[1].age
            self._board.post("confirmed", confirmed)
            unknown = dict.fromkeys(entries.keys() - links.keys() if is_complete else ())
            teller.flush_absence(unknown)
            response = {**unknown, **teller.entries(known, read_statuses(host.cfs, host.clock.now()))}
            responded = host.clock.now()
            self._send({"guests": response})
            fields = self._connection.receive()[0]

    def _check(self, fields: Mapping[str, Any]) -> None:
        with self._connection.parsing():
            wanted = owner_check.parse_request(fields)
        self._send(owner_check.respond(self._host, dict(self._links(wanted)[0].values()), wanted))

    def _run(self, fields: Mapping[str, Any]) -> None:
        host, site = self._host, self._site
        with self._connection.parsing():
            link_id, epoch = messages.token(fields["link"]), messages.token(fields["epoch"])
            state, report = messages.state(fields["state"]), messages.parse_report(fields["report"])
            description = accept(fields["guest"])
            rewind = messages.token(fields["rewind"]) if "rewind" in fields else ""
        if site.migration and (link_id, nics_of(description.options)) != (
            site.id,
            site.migration.get("nics"),
        ):
            raise SiteError("it accepts only the migration's guest, with the NICs that it had at the start")
        host.cfs.require_quorate()
        links, is_complete = self._links([link_id])
        if link_id in links:
            vmid, link = links[link_id]
            link, node = (
                exchange.absorb(host, vmid, link, report, messages.PeerView()),
                host.cfs.guests()[vmid].node,
            )
        else:
            node = self._place(description, is_complete=is_complete)
        if node != host.node:
            self._relay(node, fields)
            return
        if link_id not in links:
            vmid, link = create_standby(host, site, link_id, description)
        self._connection.channel.timeout, self._heartbeat.request = RUN_SILENCE, fields
        self._heartbeat.start()
        run = IncomingRun(
            load_guest(host, vmid),
            site,
            link,
            lambda copy: self._board.post("standbys", {link_id: standby_entry(host, link_id, copy)}),
            self._connection,
        )
        is_live = fields.get("live") is True
        run.receive(epoch, state, description, self._next_request, is_live=is_live, rewind=rewind)
        self._send({"committed": True})

    def _migrate(self, fields: Mapping[str, Any]) -> None:
        host = self._host
        with self._connection.parsing():
            link_id, offer = messages.token(fields["link"]), parse_offer(fields["offer"])
        host.cfs.require_quorate()
        vmid, link = self._links([link_id])[0].get(link_id, (0, None))
        if link is None or not KINDS[(guest := host.cfs.guests()[vmid]).kind].moves_live:
            raise SiteError("it has no standby of that VM")
        if guest.node != host.node:
            self._relay(guest.node, fields)
            return
        arrival.receive(host, vmid, self._site.name, offer, self._connection)
        with self._connection.parsing():
            grant = exchange.parse_entries(self._connection.receive()[0])[link_id]
        if grant is not None:
            exchange.absorb(host, vmid, link, *grant)
            settle(host, vmid)

    def _place(self, description: Description, *, is_complete: bool) -> str:
        if self._site.migration:
            raise SiteError("the guest's copy was destroyed there")
        if not is_complete:
            raise SiteError("one of its records of guests is damaged: see 'pvesr site status' there")
        if description.is_privileged:
            check_privileged(self._site, None, {})
        return self._host.node if self._is_relayed else choose_node(self._host, self._site, description)

    def _next_request(
        self, response: Mapping[str, object] | None, payload: bytes
    ) -> tuple[dict[str, Any], bytes]:
        self._heartbeat.request = None
        if response is not None:
            self._send(response, payload)
        request = self._heartbeat.request = self._connection.receive()
        return request

    def _relay(self, node: str, first: Mapping[str, Any]) -> None:
        if self._is_relayed:
            raise RunInterruptedError("the standby has just moved")
        with closing(connect_to_node(self._host, node, session_socket(self._host.settings))) as other:
            header = json.dumps({"site": self._site.name, "relayed": True}).encode() + b"\n"
            ends = {self._stream: other, other: self._stream}
            for end in ends:
                end.settimeout(RUN_SILENCE)
            other.sendall(header + wire.encode_message(first))
            while ready := select.select([*ends], [], [], RUN_SILENCE)[0]:
                for source in ready:
                    if not (data := source.recv(_RELAY_BYTES)):
                        return
                    with suppress(ConnectionError):  # that end's last message is still to be read
                        ends[source].sendall(data)

    def _links(self, wanted: Collection[str]) -> tuple[dict[str, tuple[int, Link]], bool]:
        return find_links(self._host.cfs, self._site, wanted, self._board.vmids)

    def _send(self, fields: Mapping[str, object], payload: bytes = b"") -> None:
        with self._writing:
            self._connection.send(fields, payload)


def _pair(host: Host, stream: socket.socket, name: str, secret: str) -> None:
    with stream.makefile("rb") as file:
        body = file.read(MAX_PAIRING)
    try:
        pairing.redeem(host, name, secret, body)
        result: dict[str, object] = {"paired": True}
        record(host.settings, f"site '{name}' has used its invitation")
    except (*FAILURES, *MALFORMED) as err:
        result = {"error": one_line(err)}
    stream.sendall(json.dumps(result).encode())
