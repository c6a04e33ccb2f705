"""Passes the WebSocket of a migration from another cluster to the link's process, which checks its key."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping
from typing import Final

from quorate.api.http.protocol import Answer, Refusal
from quorate.api.http.relay import CONNECT_SECONDS, IDLE_SECONDS, MAX_RELAYS, Channel, Relay, Relays
from quorate.api.http.server import Outcome
from quorate.api.http.websocket import accept
from quorate.base.settings import Settings
from quorate.config.sites.records import API_SOCKET, LINK_PATH

_PASSED: Final = ("authorization", "connection", "upgrade", "sec-websocket-key", "sec-websocket-version")
_PIECE: Final = 256 << 10


async def connect_link(settings: Settings, relays: Relays, headers: Mapping[str, str]) -> Outcome:
    """Raises Refusal."""
    response = accept(headers)
    if relays.count >= MAX_RELAYS:
        raise Refusal(503, "too many open consoles and links")
    lines = [
        f"GET {LINK_PATH} HTTP/1.1",
        "host: link",
        *(f"{key}: {headers.get(key, '')}" for key in _PASSED),
    ]
    with contextlib.ExitStack() as undo, contextlib.suppress(OSError, EOFError, asyncio.LimitOverrunError):
        async with asyncio.timeout(CONNECT_SECONDS):
            reader, writer = await asyncio.open_unix_connection(settings.at(API_SOCKET))
            undo.callback(writer.close)
            writer.write("\r\n".join([*lines, "", ""]).encode(errors="replace"))
            if (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 101 "):
                undo.pop_all()
                answer = Answer(101, "Switching Protocols", headers=response)
                return Outcome(answer, upgrade=_FrameRelay(relays, reader, writer))
    raise Refusal(401, "no migration has this key")


class _FrameRelay(Relay):
    """Both ends speak WebSocket, so their frames pass as they are."""

    async def _from_client(self, channel: Channel) -> None:
        with contextlib.suppress(OSError):
            while data := await asyncio.wait_for(channel.receive(), IDLE_SECONDS):
                self._writer.write(data)
                await asyncio.wait_for(self._writer.drain(), IDLE_SECONDS)

    async def _to_client(self, channel: Channel) -> None:
        with contextlib.suppress(OSError):
            while data := await self._reader.read(_PIECE):
                await channel.send(data)

    async def _part(self, channel: Channel, farewell: bytes) -> None:
        """A frame may be half sent. The link's other end dials again, and resumes its streams."""
