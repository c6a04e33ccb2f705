"""A node's end of its links: it listens for the sites that have joined, and dials those that it has joined.

It handles all that comes from the WAN before authentication, and so runs without root or access to /etc/pve.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import json
import secrets
import socket
import time
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from itertools import cycle
from typing import Any, Final

import aiohttp
from aiohttp import web

from quorate.base.tls_client import client_context
from quorate.config.sites.records import LINK_PATH
from quorate.sites.errors import one_line
from quorate.sites.link.frames import MAX_MESSAGE, ProtocolError
from quorate.sites.link.streams import Meter, Streams, WebSocket

PAIR_PATH: Final = "/pair/1"
RESUME_SECONDS: Final = 900.0
"""Streams survive an outage of this length."""
HEARTBEAT_SECONDS: Final = 20.0
"""After this much silence an end pings; half as much later it gives the connection up."""
CONNECT_SECONDS: Final = 5.0
REDIAL_SECONDS: Final = 1.0
MAX_NODES: Final = 64
"""Connections of one site."""
MAX_PAIRING: Final = 32 << 10
PAIR_SECONDS: Final = 60.0
_TCP_NOTSENT_LOWAT: Final = 25
"""Of Linux. Not every build of Python has this constant."""
_UNSENT_BYTES: Final = 128 << 10
"""What the kernel may queue. More would delay the small frames behind it on a slow link."""


def key_digest(key: str) -> str:
    return hashlib.sha256(key.encode(errors="replace")).hexdigest()


def tune(connection: Any) -> None:
    """Set the options of a link's TCP socket. BBR does not take a lost packet for congestion."""
    if connection.family == socket.AF_UNIX:  # from pveproxy
        return
    connection.setsockopt(socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, _UNSENT_BYTES)
    with suppress(OSError):  # the kernel lacks it
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"bbr")


class _Peer:
    """One site. ``settings``: see `Endpoint.configure`."""

    def __init__(self, settings: Mapping[str, Any]) -> None:
        self.settings, self.meter, self.error = settings, Meter(), ""
        self.nodes: dict[str, Streams] = {}
        """By the session that the dialing node has named."""
        self.dialer: asyncio.Task[None] | None = None

    def connected(self) -> list[Streams]:
        return [each for each in self.nodes.values() if each.lost_at is None]

    def expire(self) -> None:
        for session, streams in [*self.nodes.items()]:
            is_old = streams.lost_at is not None and time.monotonic() - streams.lost_at > RESUME_SECONDS
            if is_old or streams.is_broken:
                self.nodes.pop(session).close()

    def close(self) -> None:
        if self.dialer is not None:
            self.dialer.cancel()
        for streams in self.nodes.values():
            streams.close()


class Endpoint:
    """``sessions``: the path of the socket on which ``pve-sites`` serves the other sites."""

    def __init__(self, sessions: str) -> None:
        self._sessions = sessions
        self._peers: dict[str, _Peer] = {}
        self._invitations: Mapping[str, str] = {}

    def configure(self, sites: Mapping[str, Mapping[str, Any]], invitations: Mapping[str, str]) -> None:
        """``sites``: the ``rate``, and the key's ``digest`` or ``key``, ``addresses``, ``fingerprint``.

        ``invitations``: the digests of their secrets. Both are by the site's name.
        """
        self._invitations = invitations
        wanted = {name: {**site, "rate": 0} for name, site in sites.items()}
        for name in [name for name, peer in self._peers.items() if peer.settings != wanted.get(name)]:
            self._peers.pop(name).close()
        for name, settings in wanted.items():
            if name not in self._peers:
                peer = self._peers[name] = _Peer(settings)
                if "key" in settings:
                    peer.dialer = asyncio.create_task(self._dial(name, peer))
            self._peers[name].meter.rate = sites[name]["rate"]

    def status(self) -> dict[str, dict[str, object]]:
        """Return `NodeStatus.connections`, and end the streams that can no longer be resumed."""
        for peer in self._peers.values():
            peer.expire()
        return {
            name: {
                "connected": bool(peer.connected()),
                "error": peer.error,
                "sent": peer.meter.sent,
                "received": peer.meter.received,
            }
            for name, peer in self._peers.items()
        }

    def open(self, name: str, local: socket.socket) -> bool:
        """Open a stream for a local process; return False if there is no connection to that site."""
        if name not in self._peers or not (connected := self._peers[name].connected()):
            return False
        local.sendall(b"+")
        secrets.choice(connected).open(local)  # a connection whose node has just died is not tried twice
        return True

    def application(self) -> web.Application:
        application = web.Application(client_max_size=MAX_PAIRING)
        application.add_routes([web.get(LINK_PATH, self._accept), web.post(PAIR_PATH, self._pair)])
        return application

    async def _accept(self, request: web.Request) -> web.StreamResponse:
        name = _authenticate(request, {n: peer.settings.get("digest", "") for n, peer in self._peers.items()})
        peer = self._peers[name]
        connection = web.WebSocketResponse(
            heartbeat=HEARTBEAT_SECONDS, max_msg_size=MAX_MESSAGE, compress=False, timeout=CONNECT_SECONDS
        )
        await connection.prepare(request)
        try:
            tune(request.get_extra_info("socket"))
            session, count = await _receive_hello(connection)
            peer.expire()
            if (streams := peer.nodes.get(session)) is not None:
                await streams.detach()
            else:
                if len(peer.nodes) >= MAX_NODES:
                    oldest = min(peer.nodes, key=lambda each: peer.nodes[each].lost_at or float("inf"))
                    peer.nodes.pop(oldest).close()
                session, count = secrets.token_hex(16), 0
                streams = peer.nodes[session] = Streams(peer.meter, partial(self._serve, name), dials=False)
            await connection.send_json([session, streams.received])
            peer.error = ""
            await streams.carry(connection, count)
        except (ProtocolError, OSError, AttributeError) as err:  # the last: the transport is gone already
            peer.error = one_line(err)
        return connection

    async def _dial(self, name: str, peer: _Peer) -> None:
        settings, session = peer.settings, ""
        timeout = aiohttp.ClientTimeout(total=None, connect=CONNECT_SECONDS)
        pin = bytes.fromhex(settings["fingerprint"])
        trust = aiohttp.Fingerprint(pin) if pin else client_context()
        async with aiohttp.ClientSession(timeout=timeout) as client:
            for address in cycle(settings["addresses"]):
                try:
                    async with asyncio.timeout(2 * CONNECT_SECONDS):
                        connection = await client.ws_connect(
                            f"wss://{address}{LINK_PATH}",
                            headers={"Authorization": f"Bearer {settings['key']}"},
                            ssl=trust,
                            heartbeat=HEARTBEAT_SECONDS,
                            max_msg_size=MAX_MESSAGE,
                            timeout=aiohttp.ClientWSTimeout(ws_close=REDIAL_SECONDS),
                        )
                    async with connection:
                        tune(connection.get_extra_info("socket"))
                        peer.expire()
                        known = peer.nodes.get(session)
                        await connection.send_json([session, known.received] if known else ["", 0])
                        session, count = await _receive_hello(connection)
                        if session not in peer.nodes:  # the other end has restarted, or is another node
                            if known is not None:
                                known.close()
                            peer.nodes = {
                                session: Streams(peer.meter, partial(self._serve, name), dials=True)
                            }
                        peer.error = ""
                        await peer.nodes[session].carry(connection, count)
                    peer.error = f"the connection to {address} has ended"
                except (aiohttp.ClientError, ProtocolError, OSError, AttributeError) as err:
                    peer.error = f"unable to connect to {address}: {describe_failure(err)}"
                await asyncio.sleep(REDIAL_SECONDS)

    async def _pair(self, request: web.Request) -> web.Response:
        name = _authenticate(request, self._invitations)
        try:
            async with asyncio.timeout(PAIR_SECONDS):
                body = await request.read()
                reader, writer = await asyncio.open_unix_connection(self._sessions)
                try:
                    secret = request.headers["Authorization"].removeprefix("Bearer ")
                    writer.write(_header(site=name, invitation=secret) + body)
                    writer.write_eof()
                    return web.Response(body=await reader.read(), content_type="application/json")
                finally:
                    writer.close()
        except OSError as err:
            raise web.HTTPServiceUnavailable from err

    def _serve(self, name: str) -> socket.socket:
        local = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        try:
            local.connect(self._sessions)
            local.sendall(_header(site=name))
        except OSError:
            local.close()
            raise
        return local


def describe_failure(error: Exception) -> str:
    """Say why a request to the other site has failed, without its key."""
    if isinstance(error, aiohttp.ServerFingerprintMismatch):
        return "it has another certificate than at the pairing"
    if isinstance(error, aiohttp.ClientResponseError):
        known = {401: "it does not know this site's key: pair the sites again", 404: "it has another version"}
        return known.get(error.status, f"it responds with status {error.status}")
    if isinstance(error, aiohttp.ClientConnectorError):
        return one_line(error.os_error.strerror or error.os_error)
    return "no response" if isinstance(error, TimeoutError) else one_line(error)


def _authenticate(request: web.Request, digests: Mapping[str, str]) -> str:
    offered = key_digest(request.headers.get("Authorization", "").removeprefix("Bearer "))
    for name, digest in digests.items():
        if hmac.compare_digest(offered, digest):
            return name
    raise web.HTTPUnauthorized


async def _receive_hello(connection: WebSocket) -> tuple[str, int]:
    """Return the session, and the count of frames that the other end has received in it."""
    try:
        session, count = await connection.receive_json(timeout=CONNECT_SECONDS)
    except (TypeError, ValueError, RecursionError) as err:
        raise ProtocolError("it has sent no valid greeting") from err
    if not isinstance(session, str) or type(count) is not int:
        raise ProtocolError("it has sent no valid greeting")
    return session, count


def _header(**fields: str) -> bytes:
    return json.dumps(fields).encode() + b"\n"
