"""The worker processes of pveproxy and pvedaemon, from start to end (pvecm 11).

SIGTERM: requests get `STOP_SECONDS`. SIGHUP: another worker has taken over; connections get as long as the
longest request may take, consoles and files on their way as long as a day's work.
"""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import logging
import signal
import socket
import sys
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Final

from aiohttp import web

from quorate.api.dispatch.files import takes_stream
from quorate.api.http.internal import CLIENT_IP
from quorate.api.http.server import HttpServer
from quorate.api.operations.all import make_router
from quorate.api.pvedaemon.executor import Executor
from quorate.api.pvedaemon.privileged import Privileged, make_work
from quorate.api.pvedaemon.upkeep import Upkeep
from quorate.api.pveproxy.accesslog import AccessLog
from quorate.api.pveproxy.app import App
from quorate.api.pveproxy.forward import PRIVILEGED_SECONDS
from quorate.api.pveproxy.listener import Listener, client_address
from quorate.api.pveproxy.memberaddresses import MemberAddresses
from quorate.api.pveproxy.proxyconfig import ProxyConfig
from quorate.api.pveproxy.tls import read_proxy_config, tls_context
from quorate.base.errors import raising
from quorate.base.process.loop_signals import handling_signals
from quorate.base.settings import Settings
from quorate.cfs.client import Cfs
from quorate.forkserver.server import ForkServer
from quorate.supervisor.supervisor import ServiceError, is_only_worker
from quorate.tasks import TaskStore, TaskStoreError, local_node

_log = logging.getLogger(__name__)

STOP_SECONDS: Final = 10.0
"""What running requests get at the end; the supervisor and systemd wait longer than this."""
DRAIN_SECONDS: Final = PRIVILEGED_SECONDS + 10.0
"""What they get after a restart, beside the new worker."""
LASTING_SECONDS: Final = 12 * 3600.0
"""What open consoles and files on their way get then: the log is rotated every day."""
LASTING_LOOK_SECONDS: Final = 1.0
_PRELOADED = ("quorate.cluster.create", "quorate.cluster.joining.join", "quorate.cluster.membership")
"""What calls import when they need it: loaded once before the helper is forked, not again in each call."""
_KEEP_FILE: Final[dict[str, Any]] = {"cleanup_socket": False} if sys.version_info >= (3, 13) else {}
"""Since Python 3.13, closing a Unix server deletes its socket file, which the next worker still needs."""

Tell = Callable[[], None]


def serve_privileged(
    settings: Settings, listening: socket.socket, tell: Tell, commands: ForkServer | None = None
) -> None:
    """Serve as root on the local socket. Raises `ServiceError`."""
    with raising(ServiceError, TaskStoreError):
        TaskStore(settings).prepare()
    node = local_node()
    router = make_router()
    for name in _PRELOADED:
        importlib.import_module(name)
    executor = Executor(make_work(settings, router, node))
    if commands:
        commands.start(close=[listening])
    executor.start(listening)

    async def serve(told: _Told) -> None:
        half = Privileged(settings, router, node, executor)
        server = HttpServer(half.handle, _client_of_front, takes_stream=partial(takes_stream, router))
        site = await asyncio.get_running_loop().create_unix_server(
            server.factory, sock=listening, **_KEEP_FILE
        )
        end_upkeep = Upkeep(settings).start()
        _log.info("serving on %s", settings.api_socket)
        tell()
        await told.something()
        end_upkeep()
        site.close()
        if commands:
            commands.stop()
        if not told.stop.is_set():
            tell()
            await told.stop_within(_leave(server, lasting=lambda: server.streams))
        await server.close(STOP_SECONDS)
        half.close()

    try:
        asyncio.run(_with_signals(serve))
    finally:
        executor.close()


def serve_front(settings: Settings, listening: socket.socket, tell: Tell) -> None:
    """Serve HTTPS, by /etc/default/pveproxy as it is now. Raises `TlsError`."""
    config = read_proxy_config(settings)
    context = tls_context(settings, config, spare=is_only_worker())
    node = local_node()
    router = make_router()

    async def serve(told: _Told) -> None:
        app = App(settings, router, node)
        log = AccessLog(settings.proxy_log_dir / "access.log")
        members = MemberAddresses(Cfs(settings))
        following = asyncio.create_task(members.follow()) if config.believes_members else None
        client_of = partial(_client_of_network, config, members)
        server = HttpServer(
            app.handle,
            client_of,
            log.record,
            compress=config.compression,
            takes_stream=partial(takes_stream, router),
        )
        app.count_connections = lambda: len(server.open_connections())
        listener = Listener(listening, server, context, config.allows)
        looking = asyncio.create_task(listener.run())
        _log.info("serving on port %d", listening.getsockname()[1])
        tell()
        await told.something()
        listener.stop_accepting()
        app.end_events()
        if not told.stop.is_set():
            tell()
            leaving = _leave(server, listener.arriving, lambda: app.consoles + server.streams)
            await told.stop_within(leaving)
        app.end_consoles()
        await server.close(STOP_SECONDS, listener.arriving)
        looking.cancel()
        if following is not None:
            following.cancel()
        await app.close()
        log.close()

    asyncio.run(_with_signals(serve))


class _Told:
    """What the supervisor wants of a worker."""

    def __init__(self) -> None:
        self.stop = asyncio.Event()
        self.leave = asyncio.Event()

    async def something(self) -> None:
        waiting = [asyncio.create_task(event.wait()) for event in (self.stop, self.leave)]
        await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
        for task in waiting:
            task.cancel()

    async def stop_within(self, leaving: Coroutine[Any, Any, None]) -> None:
        """Carry this out, unless SIGTERM comes meanwhile."""
        waiting = [asyncio.create_task(leaving), asyncio.create_task(self.stop.wait())]
        await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
        for task in waiting:
            task.cancel()


async def _leave(
    server: HttpServer,
    arriving: Callable[[], int] = lambda: 0,
    lasting: Callable[[], int] = lambda: 0,
) -> None:
    """Let end what has begun, beside another worker."""
    _log.info("replaced by a new worker: finishing open requests")
    await server.drain(DRAIN_SECONDS, arriving)
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(LASTING_SECONDS):
            while lasting():
                await asyncio.sleep(LASTING_LOOK_SECONDS)


async def _with_signals(serve: Callable[[_Told], Coroutine[Any, Any, None]]) -> None:
    told = _Told()
    stop = told.stop.set
    with handling_signals({signal.SIGTERM: stop, signal.SIGINT: stop, signal.SIGHUP: told.leave.set}):
        await serve(told)


def _client_of_network(config: ProxyConfig, members: MemberAddresses, request: web.BaseRequest) -> str:
    peer = client_address(request.remote or "")
    name = config.real_ip_header
    if name is None:
        return peer
    return config.real_client(peer, {name.lower(): request.headers.get(name, "")}, members.known)


def _client_of_front(request: web.BaseRequest) -> str:
    return request.headers.get(CLIENT_IP, "")
