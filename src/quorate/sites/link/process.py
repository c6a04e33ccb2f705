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
from typing import Final

from aiohttp import web

from quorate.base.process.descriptors import memfd_create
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
    settings = Settings()
    logging.getLogger("aiohttp").disabled = logging.getLogger("aiohttp.server").disabled = True  # port scans
    with ExitStack() as stack:
        try:
            local = stack.enter_context(listen_at(link_socket(settings), owner=0))
            proxy = listen_at(settings.at(API_SOCKET), owner=pwd.getpwnam(PROXY_USER).pw_uid)
            stack.enter_context(proxy)
        except OSError as err:
            print(json.dumps({"error": f"unable to create the link's sockets: {err}"}), flush=True)
            return 1
        os.setgroups([])
        os.setgid(LINK_UID)
        os.setuid(LINK_UID)
        asyncio.run(_run(Endpoint(str(session_socket(settings))), local, proxy))
    return 0


class _Port:
    """The port for other sites. It opens and closes while the process keeps its other connections."""

    def __init__(self, protocol: web.Server) -> None:
        self._protocol, self._served = protocol, ""
        self._server: asyncio.Server | None = None
        self.certificate, self.error = "", ""
        """With its key; empty while no site may dial this one."""

    @property
    def is_open(self) -> bool:
        return self._server is not None

    async def follow(self) -> None:
        """Open or close the port as ``certificate`` says. After a failure, the next call tries again."""
        certificate, self.error = self.certificate, ""
        if self._server is not None and certificate != self._served:
            self._server.close()
            self._server = None
        if self._server is None and certificate:
            try:
                self._server = await asyncio.get_running_loop().create_server(
                    self._protocol,
                    ssl=_context(certificate),
                    sock=_listen(),
                    ssl_handshake_timeout=2 * CONNECT_SECONDS,
                )
                self._served = certificate
            except OSError as err:
                self.error = f"unable to listen on port {PORT}: {err.strerror or err}"


def _context(certificate: str) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    with open(memfd_create("certificate"), "w", encoding="utf-8") as file:  # noqa: PTH123 - ssl needs a path
        file.write(certificate)
        file.flush()
        context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")
    return context


def _listen() -> socket.socket:
    has_both = socket.has_dualstack_ipv6()
    family = socket.AF_INET6 if has_both else socket.AF_INET
    listener = socket.create_server(("", PORT), family=family, dualstack_ipv6=has_both, backlog=_BACKLOG)
    tune(listener)
    return listener


async def _run(endpoint: Endpoint, local: socket.socket, proxy: socket.socket) -> None:
    loop, reader = asyncio.get_running_loop(), asyncio.StreamReader(MAX_SETTINGS)
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    runner = web.AppRunner(endpoint.application(), access_log=None, keepalive_timeout=CONNECT_SECONDS)
    await runner.setup()
    assert runner.server is not None
    port = _Port(runner.server)

    async def read_settings() -> bool:
        if line := await reader.readline():
            settings = json.loads(line)
            endpoint.configure(settings["sites"], settings["invitations"])
            port.certificate = settings["certificate"]
        return bool(line)

    async def follow_settings() -> None:
        while await read_settings():
            pass

    await read_settings()  # before a site is told that its key is unknown
    await loop.create_unix_server(runner.server, sock=proxy)
    work = (follow_settings(), _accept(endpoint, local), _report(endpoint, port))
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


async def _report(endpoint: Endpoint, port: _Port) -> None:
    last, rounds = None, 0
    while True:
        await port.follow()
        connections, rounds = endpoint.status(), rounds + 1
        own = {"is_listening": port.is_open, "error": port.error}
        states = own, [(name, each["connected"], each["error"]) for name, each in connections.items()]
        if states != last or rounds >= TRAFFIC_ROUNDS:
            print(json.dumps({**own, "connections": connections}), flush=True)
            last, rounds = states, 0
        await asyncio.sleep(STATUS_SECONDS)


if __name__ == "__main__":
    sys.exit(main())
