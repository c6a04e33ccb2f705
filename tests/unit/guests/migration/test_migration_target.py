"""When the target has everything: its QEMU's own word for its state decides."""

from __future__ import annotations

import socket
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

from quorate.base.clock import Clock
from quorate.base.settings import Settings
from quorate.config.guest import GuestFile
from quorate.guests.migration.incoming import Incoming
from quorate.guests.migration.protocol import Answer, Place
from quorate.guests.migration.vm import exports, target, waiting
from quorate.guests.migration.vm.target import Destination
from quorate.guests.qemu.qmp.kept_monitor import KeptMonitor
from quorate.node.host import Host


@pytest.mark.parametrize(
    ("states", "complete"),
    [
        (["inmigrate", "inmigrate", "paused"], True),
        (["inmigrate", "prelaunch"], True),  # its processors had never run
        (["inmigrate"] * 9, False),
    ],
)
def test_complete(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, states: list[str], complete: bool) -> None:
    left, now = list(states), [0.0]
    said = SimpleNamespace(execute=lambda *_, **__: {"status": left.pop(0) if len(left) > 1 else left[0]})

    def sleep(_seconds: float) -> None:
        now[0] += 10

    clock = Clock(monotonic=lambda: now[0], sleep=sleep)
    monkeypatch.setattr(waiting, "running_pid", lambda *_: 1)
    monkeypatch.setattr(KeptMonitor, "open", lambda _: said)
    found = target.Destination(Host(settings=Settings(root=tmp_path), node="n2", clock=clock), 106)
    assert found.is_complete() is complete


def test_a_guest_that_has_arrived_can_be_resumed_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The source was killed before it heard the answer, and whoever settles that asks once more."""
    host = Host(settings=Settings(tmp_path), node="n2")
    monkeypatch.setattr(Destination, "place", lambda _: Place.TARGET)
    monkeypatch.setattr(target, "config_lock", lambda *_: nullcontext())
    monkeypatch.setattr(target, "read_config", lambda *_: GuestFile("name: web\n"))
    assert Incoming(Destination(host, 106), running=False).resume() is Answer.RUNNING


def test_nbd_server_with_tls_gets_a_socket_without_nagles_algorithm(tmp_path, monkeypatch):
    """QEMU 7.2 does not set TCP_NODELAY itself, and each write of the guest could wait 40 ms."""
    no_delay, commands = {}, {}

    def pass_fd(name, fd):
        with socket.fromfd(fd, socket.AF_INET, socket.SOCK_STREAM) as listener:
            no_delay[name] = listener.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)

    def execute(command, arguments=None):
        commands[command] = arguments
        return []

    monkeypatch.setattr(exports, "PORTS", [0])
    monitor = SimpleNamespace(open=lambda: SimpleNamespace(pass_fd=pass_fd, execute=execute))
    exports.Exports(Host(settings=Settings(tmp_path), node="n2"), 106, monitor).start({}, "127.0.0.1")
    assert commands["nbd-server-start"]["addr"] == {"type": "fd", "data": {"str": "nbd"}}
    assert no_delay == {"nbd": 1}
