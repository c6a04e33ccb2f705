"""The process of an `Endpoint`. ``pve-sites`` starts it as root, which it gives up once it has its sockets.

It reads its settings as lines of JSON from standard input, exits at their end, and prints its status.
"""

from __future__ import annotations

import asyncio
import json
import logging
import os
import pwd
import socket
import ssl
import sys
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from aiohttp import web

from quorate.base.settings import Settings
from quorate.config.sites.records import API_SOCKET, PORT
from quorate.sites.link.endpoint import CONNECT_SECONDS, Endpoint, tune
from quorate.sites.link.sockets import LINK_UID, link_socket, listen_at, session_socket

STATUS_SECONDS: Final = 0.5
TRAFFIC_ROUNDS: Final = 6
"""The counters alone are printed only every so many rounds."""
MAX_SETTINGS: Final = 1 << 20
MAX_NAME: Final = 64
PROXY_USER: Final = "www-data"
_BACKLOG: Final = 128


def main() -> int:
    """The argument is the file with certificate and key, if the node listens."""
    settings = Settings()
    logging.getLogger("aiohttp").disabled = logging.getLogger("aiohttp.server").disabled = True  # port scans
    with ExitStack() as stack:
        try:
            local = stack.enter_context(listen_at(link_socket(settings), owner=0))
            proxy = listen_at(settings.at(API_SOCKET), owner=pwd.getpwnam(PROXY_USER).pw_uid)
            stack.enter_context(proxy)
            listener = _listen(stack, Path(sys.argv[1])) if sys.argv[1:] else None
        except OSError as err:
            print(
                json.dumps({"error": f"unable to listen on port {PORT}: {err.strerror or err}"}), flush=True
            )
            return 1
        os.setgroups([])
        os.setgid(LINK_UID)
        os.setuid(LINK_UID)
        asyncio.run(_run(Endpoint(str(session_socket(settings))), local, proxy, listener))
    return 0


def _listen(stack: ExitStack, certificate: Path) -> tuple[socket.socket, ssl.SSLContext]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.load_cert_chain(certificate)
    has_both = socket.has_dualstack_ipv6()
    family = socket.AF_INET6 if has_both else socket.AF_INET
    listener = socket.create_server(("", PORT), family=family, dualstack_ipv6=has_both, backlog=_BACKLOG)
    tune(stack.enter_context(listener))
    return listener, context


async def _run(
    endpoint: Endpoint,
    local: socket.socket,
    proxy: socket.socket,
    listener: tuple[socket.socket, ssl.SSLContext] | None,
) -> None:
    loop, reader = asyncio.get_running_loop(), asyncio.StreamReader(MAX_SETTINGS)
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    endpoint.configure(**json.loads(await reader.readline() or '{"sites": {}, "invitations": {}}'))
    runner = web.AppRunner(endpoint.application(), access_log=None, keepalive_timeout=CONNECT_SECONDS)
    await runner.setup()
    assert runner.server is not None
    await loop.create_unix_server(runner.server, sock=proxy)
    if listener is not None:
        await loop.create_server(
            runner.server, sock=listener[0], ssl=listener[1], ssl_handshake_timeout=2 * CONNECT_SECONDS
        )

    async def follow_settings() -> None:
        while line := await reader.readline():
            endpoint.configure(**json.loads(line))

    work = (follow_settings(), _accept(endpoint, local), _report(endpoint, is_listening=listener is not None))
    done, _ = await asyncio.wait(map(asyncio.create_task, work), return_when=asyncio.FIRST_COMPLETED)
    done.pop().result()
    os._exit(0)  # the kernel closes the connections; an orderly close would wait for the other site


async def _accept(endpoint: Endpoint, listener: socket.socket) -> None:
    """A client names the site, and gets ``+`` if its stream is open."""
    loop, opening = asyncio.get_running_loop(), set[asyncio.Task[None]]()
    listener.setblocking(False)

    async def open_stream(client: socket.socket) -> None:
        with suppress(OSError):
            async with asyncio.timeout(CONNECT_SECONDS):
                name = (await loop.sock_recv(client, MAX_NAME)).decode(errors="replace").strip()
            if endpoint.open(name, client):
                return
        client.close()

    while True:
        opening.add(task := asyncio.create_task(open_stream((await loop.sock_accept(listener))[0])))
        task.add_done_callback(opening.discard)


async def _report(endpoint: Endpoint, *, is_listening: bool) -> None:
    last, rounds = None, 0
    while True:
        connections, rounds = endpoint.status(), rounds + 1
        states = [(name, each["connected"], each["error"]) for name, each in connections.items()]
        if states != last or rounds >= TRAFFIC_ROUNDS:
            print(json.dumps({"is_listening": is_listening, "connections": connections}), flush=True)
            last, rounds = states, 0
        await asyncio.sleep(STATUS_SECONDS)


if __name__ == "__main__":
    sys.exit(main())
