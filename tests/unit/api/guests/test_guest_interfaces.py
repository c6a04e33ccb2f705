"""The network interfaces of a running container, as inventories query them."""

import os
import subprocess

import pytest

from quorate.api.operations.nodes.guest import interfaces as guest_interfaces
from quorate.base.process.commands import Result
from quorate.base.settings import Settings
from quorate.schema import ApiError
from tests.unit.api.cluster_world import Api


@pytest.fixture
def api(tmp_path):
    return Api(Settings(root=tmp_path))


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
    local = {"ip-address": "127.0.0.1", "prefix": "8", "ip-address-type": "inet"}
    assert local in card["ip-addresses"]


def test_an_answer_that_makes_no_sense(api, monkeypatch):
    group = api.settings.at("/sys/fs/cgroup/lxc.payload.101")
    group.mkdir(parents=True)
    (group / "cgroup.procs").write_text("66\n")
    monkeypatch.setattr(guest_interfaces, "run_command", lambda argv: Result(0, "[7]", ""))
    with pytest.raises(ApiError, match="interfaces of container 101 - unexpected answer of 'ip'"):
        api("GET", "/nodes/n1/lxc/101/interfaces")
