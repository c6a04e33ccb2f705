"""Consoles of VMs: the program behind the port, here and on another node (guests 9.4)."""

from __future__ import annotations

import datetime
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from quorate.access.tickets import TicketError
from quorate.api.operations.nodes.qemu import console
from quorate.cfs.client import Cfs
from quorate.cluster.keys.certificates import new_ca, new_key
from quorate.console import display, session, watch
from quorate.console.server import ConsoleError
from quorate.schema import ApiError
from quorate.tasks import Upid
from tests.support.cluster.members import MEMBERS
from tests.unit.api.access_world import AccessWorld

UPID = "UPID:n1:000004D2:0000162E:6B02ED03:vncproxy:100:root@pam:"
VMS = {("n1", 100): b"serial0: socket\nvga: type=serial0,memory=16\n", ("n2", 101): b"serial0: socket\n"}


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AccessWorld:
    made = AccessWorld(tmp_path)
    (made.mount / ".members").write_text(MEMBERS)
    (made.mount / "nodes/n2").mkdir(parents=True)
    (made.mount / "nodes/n2/ssh_known_hosts").write_text("n2 ssh-rsa AAAA")
    files = {f"nodes/{node}/qemu-server/{vmid}.conf": text for (node, vmid), text in VMS.items()}
    monkeypatch.setattr(Cfs, "read_fresh", lambda _, path: files.get(path))
    monkeypatch.setattr(Cfs, "guests_fresh", lambda _: {})
    return made


@pytest.fixture
def started(monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, str, Any]]:
    """Type, ID and work of the tasks that would have been started."""
    found: list[tuple[str, str, Any]] = []

    def start(kind: str, ident: str, user: str, work: Any, settings: object, keep: object) -> Upid:
        found.append((kind, ident, work))
        return Upid.parse(UPID)

    monkeypatch.setattr(session, "start_worker", start)
    monkeypatch.setattr(display, "start_worker", start)
    return found


def test_a_terminal_is_the_serial_port_here_or_through_ssh(
    world: AccessWorld, started: list[tuple[str, str, Any]]
) -> None:
    opened: Any = world.call("POST /nodes/{node}/qemu/{vmid}/termproxy", node="n1", vmid="100")
    kind, ident, work = started[0]
    assert (kind, ident) == ("vncproxy", "100")
    assert work.args[-1] == ["qm", "terminal", "100", "--escape", "0", "--iface", "serial0"]
    world.call("POST /nodes/{node}/qemu/{vmid}/termproxy", node="n2", vmid="101", serial="serial0")
    remote = ["-t", "root@10.0.0.2", "--", "qm", "terminal", "101", "--escape", "0", "--iface", "serial0"]
    assert started[1][2].args[-1][-10:] == remote
    ticket = {"vncticket": opened["ticket"], "port": opened["port"]}
    checked: Any = world.call("GET /nodes/{node}/qemu/{vmid}/vncwebsocket", node="n1", vmid="100", **ticket)
    assert checked == {"port": opened["port"]}
    with pytest.raises(ApiError) as refused:
        world.call("GET /nodes/{node}/qemu/{vmid}/vncwebsocket", node="n1", vmid="101", **ticket)
    assert refused.value.status == 401


def test_a_display_tells_the_nodes_certificate_however_it_was_saved(
    world: AccessWorld, started: list[tuple[str, str, Any]]
) -> None:
    pem = new_ca(new_key(2048), datetime.datetime.now(datetime.UTC))
    saved = b"\xef\xbb\xbfK\xf6ln\r\n" + pem.replace(b"\n", b"\r\n")
    (world.mount / "nodes/n1/pve-ssl.pem").write_bytes(saved)
    opened: Any = world.call("POST /nodes/{node}/qemu/{vmid}/vncproxy", node="n2", vmid="101")
    assert opened["cert"] == pem.decode()


def test_a_display_has_a_password_for_each_connection(
    world: AccessWorld, started: list[tuple[str, str, Any]]
) -> None:
    first: Any = world.call("POST /nodes/{node}/qemu/{vmid}/vncproxy", node="n2", vmid="101", websocket=1)
    again: Any = world.call("POST /nodes/{node}/qemu/{vmid}/vncproxy", node="n2", vmid="101")
    assert len(first["password"]) == 8 != first["password"] != again["password"]
    argv = started[0][2].args[1]
    assert argv[-5:] == ["root@10.0.0.2", "--", "qm", "vncproxy", "101"]
    assert not [word for word in argv if first["password"] in word]
    assert first["cert"] == ""
    keys = world.directory.keys
    keys.verify_console_ticket(first["ticket"], "root@pam", "/vms/101", first["port"])
    with pytest.raises(TicketError):
        keys.verify_console_ticket(first["ticket"], "root@pam", "/nodes/n2", first["port"])


def test_a_vm_whose_display_is_its_serial_port_has_none_for_vnc(world: AccessWorld) -> None:
    with pytest.raises(ApiError, match="VM 100 has no display"):
        world.call("POST /nodes/{node}/qemu/{vmid}/vncproxy", node="n1", vmid="100")


def test_the_monitor_of_a_vm_that_is_off_does_not_answer(world: AccessWorld) -> None:
    monitor = "POST /nodes/{node}/qemu/{vmid}/monitor"
    with pytest.raises(ApiError, match="VM 100 qmp command 'connect' failed"):
        world.call(monitor, user="alice@pve", node="n1", vmid="100", command="info name")


def test_a_key_that_qemu_does_not_know_is_an_error(
    world: AccessWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    def answer(_settings: object, vmid: int, line: str) -> str:
        assert vmid == 100
        return "" if line == "sendkey ctrl-alt-delete" else "unknown key: 'x1'\n"

    monkeypatch.setattr(console, "human_command", answer)
    operation = "PUT /nodes/{node}/qemu/{vmid}/sendkey"
    world.call(operation, node="n1", vmid="100", key="ctrl-alt-delete")
    with pytest.raises(ApiError, match="did not get the key 'x1': unknown key"):
        world.call(operation, node="n1", vmid="100", key="x1")


@pytest.mark.parametrize("remaining", ["", "user:bob@pve:1:0::::::\n"], ids=["deleted", "no privilege"])
def test_display_closes_when_its_user_loses_access(world, monkeypatch, remaining):
    def start(kind, ident, user, work, settings, keep):
        listening, *others = work.args
        tasks.append(pool.submit(work.func, listening.dup(), *others, Upid.parse(UPID)))

    tasks = []
    monkeypatch.setattr(display, "start_worker", start)
    monkeypatch.setattr(watch, "CHECK_SECONDS", 0.01)
    (world.mount / "user.cfg").write_text("user:bob@pve:1:0::::::\nacl:1:/vms/101:bob@pve:PVEVMUser:\n")
    with ThreadPoolExecutor() as pool:
        argv = ["sh", "-c", "sleep 0.2; cat"]  # answers after several checks
        opened = display.open_display(world.settings, "bob@pve", "/vms/101", argv, ("vncproxy", "101"))
        with socket.create_connection((session.LOOPBACK, opened.port), timeout=10) as client:
            client.sendall(b"x")
            assert client.recv(1) == b"x"
            (world.mount / "user.cfg").write_text(remaining)
            assert client.recv(1) == b""
            with pytest.raises(ConsoleError, match="no longer allowed"):
                tasks[0].result(10)
