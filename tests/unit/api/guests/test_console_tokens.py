"""A console lasts only as long as the secret of the API token that opened it."""

import asyncio
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from quorate.api.http.protocol import Request
from quorate.api.operations.all import make_router
from quorate.api.pvedaemon.privileged import Privileged, make_work
from quorate.cfs.client import Cfs
from quorate.console import display, session, watch
from quorate.console.server import ConsoleError
from quorate.tasks import Upid
from tests.unit.api.access_world import AccessWorld

UPID = Upid.parse("UPID:n1:000004D2:0000162E:6B02ED03:vncproxy:100:root@pam:")
TOKEN = "/access/users/{userid}/token/{tokenid}"
SECRET = "first-secret"
DISPLAY = "qemu/100/vncproxy"


@pytest.fixture
def world(tmp_path, monkeypatch):
    world = AccessWorld(tmp_path)
    (world.mount / "user.cfg").write_text(
        "user:bob@pve:1:0::::::\ntoken:bob@pve!tk:0:0::\nacl:1:/:bob@pve:Administrator:\n"
    )
    (world.mount / "priv/token.cfg").write_text(f"bob@pve!tk {SECRET}\n")
    monkeypatch.setattr(Cfs, "read_fresh", lambda *_: b"memory: 32\n")
    return world


def regenerate(world):
    world.call(f"PUT {TOKEN}", userid="bob@pve", tokenid="tk", regenerate=True)


def recreate(world):
    world.call(f"DELETE {TOKEN}", userid="bob@pve", tokenid="tk")
    world.call(f"POST {TOKEN}", userid="bob@pve", tokenid="tk", privsep=False)


@contextmanager
def opened(world, monkeypatch, path, while_queued=lambda _: None, **headers):
    """Send the request through pvedaemon; yield the console's socket and its periodic check."""
    router, consoles = make_router(), []

    def start(kind, ident, user, work, settings, keep):
        refusal = next(filter(callable, work.args))
        consoles.append((socket.fromfd(keep[0], socket.AF_INET, socket.SOCK_STREAM), refusal))
        return UPID

    async def call(job, _body):
        assert SECRET not in str(job)
        while_queued(world)
        return make_work(world.settings, router, "n1")(job)

    for module in (session, display):
        monkeypatch.setattr(module, "start_worker", start)
    daemon = Privileged(world.settings, router, "n1", SimpleNamespace(call=call, close=lambda: None))
    headers["authorization"] = f"PVEAPIToken=bob@pve!tk={SECRET}"
    request = Request(method="POST", target=f"/api2/json/nodes/n1/{path}", headers=headers)
    answer = asyncio.run(daemon.handle(request)).answer
    daemon.close()
    assert answer.status == 200, answer
    with consoles[0][0]:
        yield consoles[0]


@pytest.mark.parametrize("revoke", [regenerate, recreate])
@pytest.mark.parametrize("path", [DISPLAY, "qemu/100/termproxy", "lxc/100/termproxy", "termproxy"])
def test_console_is_revoked_with_the_secret(world, monkeypatch, path, revoke):
    with opened(world, monkeypatch, path) as (_, refusal):
        world.call(f"PUT {TOKEN}", userid="bob@pve", tokenid="tk", comment="same secret")
        world.call(f"POST {TOKEN}", userid="bob@pve", tokenid="other")
        assert refusal() is None
        revoke(world)
        assert refusal() == "the secret of API token 'bob@pve!tk' was revoked"


def test_display_closes_if_the_secret_changed_while_its_request_was_queued(world, monkeypatch):
    monkeypatch.setattr(watch, "CHECK_SECONDS", 0.01)
    with (
        opened(world, monkeypatch, DISPLAY, regenerate) as (listening, refusal),
        ThreadPoolExecutor() as pool,
    ):
        with socket.create_connection(listening.getsockname(), timeout=10) as client:
            task = pool.submit(display._work, listening, ["cat"], "", refusal, UPID)
            assert client.recv(1) == b""
        with pytest.raises(ConsoleError, match="was revoked"):
            task.result(10)


def test_display_survives_an_outage_but_not_a_missing_secret(world, monkeypatch, tmp_path):
    with opened(world, monkeypatch, DISPLAY) as (_, refusal):
        unmounted = world.mount.rename(tmp_path / "unmounted")
        assert refusal() is None
        unmounted.rename(world.mount)
        assert refusal() is None
        (world.mount / "priv/token.cfg").rename(tmp_path / "token.cfg")
        assert refusal()


def test_display_opened_with_a_ticket_ignores_an_unused_token(world, monkeypatch):
    cookie = f"PVEAuthCookie={world.directory.keys.login_ticket('bob@pve')}"
    with opened(world, monkeypatch, DISPLAY, regenerate, cookie=cookie) as (_, refusal):
        assert refusal() is None
