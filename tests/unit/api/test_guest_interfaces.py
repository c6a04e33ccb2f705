"""Addresses of running guests, as inventories ask for them: a VM's agent and a container's network."""

import json
import os
import socket
import subprocess
import tempfile
import threading
from pathlib import Path

import pytest

from quorate.api.operations.nodes import guest_interfaces
from quorate.base.commands import Result
from quorate.base.settings import Settings
from quorate.schema import ApiError
from tests.unit.api.cluster_world import Api

AGENT = "/nodes/n1/qemu/100/agent/network-get-interfaces"
FOUND = [{"name": "eth0", "ip-addresses": [{"ip-address": "10.0.0.7", "prefix": 24}]}]


class Agent:
    """Answers one command like QEMU's, with its id."""

    def __init__(self, path):
        self.asked = []
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._socket.bind(str(path))
        self._socket.listen()
        self._thread = threading.Thread(target=self._serve)
        self._thread.start()

    def _serve(self):
        connection, _ = self._socket.accept()
        with connection:
            sync = json.loads(connection.recv(4096).removeprefix(b"\xff"))
            connection.sendall(b'\xff{"return": %d}\n' % sync["arguments"]["id"])
            command = json.loads(connection.recv(4096))
            self.asked.append(command["execute"])
            answer = {"return": FOUND}
            if command["execute"] == "guest-get-fsinfo":
                answer = {"error": {"class": "CommandNotFound", "desc": "it is disabled"}}
            connection.sendall(json.dumps({**answer, "id": command["id"]}).encode() + b"\n")
            connection.recv(1)  # until the client goes

    def __enter__(self):
        return self

    def __exit__(self, *failure):
        self._thread.join(10)
        self._socket.close()


@pytest.fixture
def api(monkeypatch):
    with tempfile.TemporaryDirectory(prefix="quorate-") as directory:  # a socket's path has 107 bytes
        settings = Settings(root=Path(directory))
        config = settings.mountpoint / "nodes/n1/qemu-server/100.conf"
        config.parent.mkdir(parents=True)
        config.write_text("agent: enabled=1,fstrim_cloned_disks=1\n")
        settings.at("/var/run/qemu-server").mkdir(parents=True)
        monkeypatch.setattr(guest_interfaces, "running_pid", lambda settings, vmid: 7)
        yield Api(settings)


def test_interfaces_of_a_vm(api):
    with Agent(api.settings.at("/var/run/qemu-server/100.qga")) as agent:
        assert api("GET", AGENT) == {"result": FOUND}
    assert agent.asked == ["guest-network-get-interfaces"]


@pytest.mark.parametrize(
    "path",
    [
        "/nodes/n1/qemu/100/agent/get-host-name",
        "/nodes/n1/qemu/100/agent/get-osinfo",
        "/nodes/n1/qemu/100/agent/get-time",
        "/nodes/n1/qemu/100/agent/get-timezone",
        "/nodes/n1/qemu/100/agent/get-users",
        "/nodes/n1/qemu/100/agent/get-vcpus",
        "/nodes/n1/qemu/100/agent/info",
    ],
)
def test_other_questions(api, path):
    with Agent(api.settings.at("/var/run/qemu-server/100.qga")) as agent:
        api("GET", path)
    assert agent.asked == [f"guest-{path.rpartition('/')[2]}"]


def test_a_command_that_the_agent_refuses(api):
    with (
        Agent(api.settings.at("/var/run/qemu-server/100.qga")),
        pytest.raises(ApiError, match="VM 100 refused 'get-fsinfo': it is disabled"),
    ):
        api("GET", "/nodes/n1/qemu/100/agent/get-fsinfo")


def test_vms_that_cannot_be_asked(api, monkeypatch):
    with pytest.raises(ApiError, match="QEMU guest agent is not running"):
        api("GET", AGENT)
    monkeypatch.setattr(guest_interfaces, "running_pid", lambda settings, vmid: None)
    with pytest.raises(ApiError, match="VM 100 is not running"):
        api("GET", AGENT)
    (api.settings.mountpoint / "nodes/n1/qemu-server/100.conf").write_text("memory: 512\n")
    with pytest.raises(ApiError, match="set 'agent' to 1 for VM 100"):
        api("GET", AGENT)
    with pytest.raises(ApiError, match="unable to read the configuration of VM 101"):
        api("GET", AGENT.replace("100", "101"))


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_interfaces_of_a_container(api):
    """A process with a network of its own, as LXC starts it."""
    assert api("GET", "/nodes/n1/lxc/101/interfaces") == []
    container = subprocess.Popen(
        ["unshare", "--net", "sh", "-c", "ip link set lo up; echo ready; exec sleep 60"],
        stdout=subprocess.PIPE,
    )
    try:
        assert container.stdout.readline() == b"ready\n"
        group = api.settings.at("/sys/fs/cgroup/lxc/101/ns")
        group.mkdir(parents=True)
        (group / "cgroup.procs").write_text(f"{container.pid}\n")
        (card,) = api("GET", "/nodes/n1/lxc/101/interfaces")
    finally:
        container.kill()
        container.communicate()
    assert (card["name"], card["hwaddr"], card["inet"]) == ("lo", "00:00:00:00:00:00", "127.0.0.1/8")
    local = {"ip-address": "127.0.0.1", "prefix": 8, "ip-address-type": "inet"}
    assert local in card["ip-addresses"]


def test_an_answer_that_makes_no_sense(api, monkeypatch):
    group = api.settings.at("/sys/fs/cgroup/lxc.payload.101")
    group.mkdir(parents=True)
    (group / "cgroup.procs").write_text("66\n")
    monkeypatch.setattr(guest_interfaces, "run_command", lambda argv: Result(0, "[7]", ""))
    with pytest.raises(ApiError, match="interfaces of container 101 - unexpected answer of 'ip'"):
        api("GET", "/nodes/n1/lxc/101/interfaces")
