"""The listener on a real socket: who comes when all places are taken, and whose connection goes for it; what
slow readers get."""

from __future__ import annotations

import asyncio
import contextlib
import datetime
import socket
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from quorate.api.http import server as http_server
from quorate.api.http.protocol import Answer, Request
from quorate.api.http.server import HttpServer, Outcome
from quorate.api.http.sockets import open_socket
from quorate.api.pveproxy import clients, listener
from quorate.api.pveproxy.listener import Listener

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
SECONDS = 30.0
A, B, C = "127.0.0.2", "127.0.0.3", "127.0.0.4"


class World:
    """A listener with three places, two for each client. What is asked below /wait ends with ``go_on``."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._opened: list[asyncio.StreamWriter] = []
        self.asked = asyncio.Event()
        self.go_on = asyncio.Event()

    async def handle(self, request: Request) -> Outcome:
        if request.path == "/wait":
            self.asked.set()
            await self.go_on.wait()
        return Outcome(Answer(200, "OK", b"done"))

    async def connect(self, client: str, *, tls: bool = True) -> Streams:
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", self._port, ssl=context if tls else None, local_addr=(client, 0)
        )
        self._opened.append(writer)
        return reader, writer

    async def ask(self, streams: Streams, path: str = "/") -> None:
        streams[1].write(f"GET {path} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
        await streams[1].drain()

    async def answer(self, streams: Streams) -> bytes:
        return (await asyncio.wait_for(streams[0].readline(), SECONDS)).strip()

    async def is_cut(self, streams: Streams) -> bool:
        try:
            return await asyncio.wait_for(streams[0].read(1), SECONDS) == b""
        except (ConnectionError, ssl.SSLError):
            return True

    def close(self) -> None:
        for writer in self._opened:
            writer.transport.abort()


@pytest.fixture
def context(tmp_path: Path) -> ssl.SSLContext:
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "n1")])
    now = datetime.datetime.now(datetime.UTC)
    made = x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
    made = made.not_valid_before(now).not_valid_after(now + datetime.timedelta(days=1))
    file = tmp_path / "cert.pem"
    file.write_bytes(
        key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        + made.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    )
    result = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    result.load_cert_chain(file)
    return result


def _run(
    context: ssl.SSLContext, monkeypatch: pytest.MonkeyPatch, use: Callable[[World], Awaitable[None]]
) -> None:
    monkeypatch.setattr(clients, "MAX_CONNECTIONS", 3)
    monkeypatch.setattr(clients, "MAX_PER_CLIENT", 2)

    async def main() -> None:
        listening = open_socket(0, "127.0.0.1")
        world = World(listening.getsockname()[1])
        server = HttpServer(world.handle, lambda request: request.remote or "")
        serving = asyncio.create_task(Listener(listening, server, context).run())
        try:
            await use(world)
        finally:
            world.close()
            serving.cancel()
            await server.close(0.0)

    asyncio.run(main())


def test_the_newest_idle_one_makes_room(
    context: ssl.SSLContext, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def use(world: World) -> None:
        old, new = await world.connect(A), await world.connect(A)
        other = await world.connect(B)
        newcomer = await world.connect(C)
        assert await world.is_cut(new)
        for streams in (old, other, newcomer):
            await world.ask(streams)
            assert await world.answer(streams) == b"HTTP/1.1 200 OK"

    _run(context, monkeypatch, use)
    assert f"closing idle ones of {A}" in caplog.text


def test_one_that_only_holds_the_place_makes_room(
    context: ssl.SSLContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without a TLS handshake: the cheapest way to take places."""

    async def use(world: World) -> None:
        await world.connect(A, tls=False)
        silent = await world.connect(A, tls=False)
        await world.connect(B)
        newcomer = await world.connect(C)
        assert await world.is_cut(silent)
        await world.ask(newcomer)
        assert await world.answer(newcomer) == b"HTTP/1.1 200 OK"

    _run(context, monkeypatch, use)


def test_a_running_request_is_not_cut(context: ssl.SSLContext, monkeypatch: pytest.MonkeyPatch) -> None:
    async def use(world: World) -> None:
        idle, busy = await world.connect(A), await world.connect(A)
        await world.ask(busy, "/wait")
        await asyncio.wait_for(world.asked.wait(), SECONDS)
        await world.connect(B)
        await world.connect(C)
        assert await world.is_cut(idle)
        world.go_on.set()
        assert await world.answer(busy) == b"HTTP/1.1 200 OK"

    _run(context, monkeypatch, use)


def test_one_client_gets_no_more_than_its_share(
    context: ssl.SSLContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def use(world: World) -> None:
        first = await world.connect(A)
        await world.connect(A)
        assert await world.is_cut(await world.connect(A, tls=False))
        await world.ask(first)
        assert await world.answer(first) == b"HTTP/1.1 200 OK"

    _run(context, monkeypatch, use)


def test_a_link_local_address_to_listen_on(monkeypatch: pytest.MonkeyPatch) -> None:
    """As the original's manual has it: with the interface behind it."""
    bound = []
    monkeypatch.setattr(socket.socket, "bind", lambda self, address: bound.append(address), raising=False)
    open_socket(8006, "fe80::c463:8cff:feb9:6a4e%lo").close()
    assert bound[0][1:] == (8006, 0, socket.if_nametoindex("lo"))


# -- slow readers: a phone on a bad line, a long log through a VPN ----------------------------------------

PIECE = 64 << 10
SIZE = 16 << 20
"""More than the kernel's buffers hold."""
READING_SECONDS = 4.0
"""For all of it: longer than the limits of `_served` together."""


async def _answer(request: Request) -> Outcome:
    async def pieces() -> AsyncIterator[bytes]:
        for _ in range(SIZE // PIECE):
            yield b"x" * PIECE

    if request.path == "/stream":
        return Outcome(Answer(200, "OK", stream=pieces()))
    return Outcome(Answer(200, "OK", b"x" * SIZE))


def _read(port: int, path: str, connection: str, wait: float) -> int:
    """How many bytes come to a client that reads nothing first, and then so that all takes its time."""
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    plain = socket.socket()
    plain.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, PIECE)
    plain.settimeout(SECONDS)
    plain.connect(("127.0.0.1", port))
    count = 0
    with context.wrap_socket(plain) as client, contextlib.suppress(ConnectionError, ssl.SSLError):
        client.sendall(f"GET {path} HTTP/1.1\r\nHost: x\r\nConnection: {connection}\r\n\r\n".encode())
        time.sleep(wait)
        started = time.monotonic()
        while count < SIZE and (data := client.recv(PIECE)):
            count += len(data)
            time.sleep(max(0.0, count / SIZE * READING_SECONDS - (time.monotonic() - started)))
    return count


def _served(
    context: ssl.SSLContext, monkeypatch: pytest.MonkeyPatch, *cases: tuple[str, str], wait: float
) -> list[int]:
    """What clients get that ask at the same time."""
    monkeypatch.setattr(http_server, "KEEP_ALIVE_SECONDS", 0.5)
    monkeypatch.setattr(listener, "HEADER_SECONDS", 1.5)

    async def main() -> list[int]:
        listening = open_socket(0, "127.0.0.1")
        port = listening.getsockname()[1]
        server = HttpServer(_answer, lambda request: request.remote or "", compress=False)
        serving = asyncio.create_task(Listener(listening, server, context).run())
        try:
            return await asyncio.gather(*(asyncio.to_thread(_read, port, *case, wait) for case in cases))
        finally:
            serving.cancel()
            await server.close(0.0)

    return asyncio.run(main())


@pytest.mark.parametrize("queued", [0, PIECE])
def test_reader_whose_queue_stays_empty_or_full_gets_all(context, monkeypatch, queued) -> None:
    monkeypatch.setattr(listener, "unsent_bytes", lambda *_: queued)
    assert _served(context, monkeypatch, ("/", "keep-alive"), wait=0.0)[0] >= SIZE


def test_a_slow_reader_gets_all(context: ssl.SSLContext, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also when the connection ends with the answer, or would have been idle for too long."""
    cases = [(path, connection) for path in ("/", "/stream") for connection in ("close", "keep-alive")]
    counts = _served(context, monkeypatch, *cases, wait=0.0)
    assert [case for case, count in zip(cases, counts, strict=True) if count < SIZE] == []


def test_who_reads_nothing_is_cut(context: ssl.SSLContext, monkeypatch: pytest.MonkeyPatch) -> None:
    cases = [("/", connection) for connection in ("close", "keep-alive")]
    assert all(count < SIZE for count in _served(context, monkeypatch, *cases, wait=5.0))
