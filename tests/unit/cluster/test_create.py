"""A new cluster: what is refused before anything changes, and what a failure takes back."""

from __future__ import annotations

import signal
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from quorate.base.errors import ClusterError
from quorate.cluster.create import COROSYNC_KEYGEN, CreateRequest, create_cluster
from quorate.cluster.keys import certificates as certs
from quorate.corosync.conf_edit import Link
from quorate.tasks.steps import tell_steps_to
from tests.unit.cluster.joinstand import Node

RESTART = "systemctl restart corosync pve-cluster"


@pytest.fixture(scope="module")
def key() -> bytes:
    return certs.new_key(2048)


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, key: bytes) -> Node:
    monkeypatch.setattr(certs, "new_key", lambda bits: key)
    found = Node(tmp_path)

    def generate() -> None:
        found.settings.corosync_authkey.write_bytes(b"generated")

    found.commands.on[f"{COROSYNC_KEYGEN} -lk {found.settings.corosync_authkey}"] = generate
    return found


def test_a_cluster_is_made(node: Node) -> None:
    begun: list[int] = []
    tell_steps_to(begun.append)
    try:
        create_cluster(node.host, CreateRequest("lab"))
    finally:
        tell_steps_to(None)
    assert begun == [1, 2]  # the first begins with the task
    assert b"cluster_name: lab" in node.settings.cluster_conf.read_bytes()
    assert node.settings.corosync_authkey.exists()
    assert node.said.out == [
        f"Writing corosync config to {node.settings.cluster_conf}",
        "Restart corosync and cluster filesystem",
    ]


def test_a_key_that_a_power_failure_left_empty_is_made_anew(node: Node) -> None:
    """Corosync would refuse it at each attempt."""
    node.settings.corosync_dir.mkdir(parents=True)
    node.settings.corosync_authkey.touch()
    create_cluster(node.host, CreateRequest("lab"))
    assert node.settings.corosync_authkey.read_bytes() == b"generated"


def test_a_link_that_is_not_of_this_node_is_refused_before_anything_changes(node: Node) -> None:
    """Corosync would not start, and the file system be read-only without it: nothing could be undone."""
    node.commands.fail.add("ip address show to 10.9.9.9/32 up")
    before = node.state()
    request = CreateRequest("lab", {0: Link("10.0.0.2"), 1: Link("10.9.9.9")})
    with pytest.raises(ClusterError, match=r"^link1: cannot use IP '10\.9\.9\.9', not found on local node!$"):
        create_cluster(node.host, request)
    assert node.state() == before
    assert not node.settings.cluster_conf.exists()


def test_the_links_begin_with_link_0(node: Node) -> None:
    before = node.state()
    with pytest.raises(ClusterError, match=r"^link0 is missing"):
        create_cluster(node.host, CreateRequest("lab", {1: Link("10.0.0.2")}))
    assert node.state() == before


@pytest.mark.parametrize("links", [{}, {0: Link("10.0.0.2")}])
@pytest.mark.parametrize(
    ("address", "reason"),
    [
        ("127.0.1.1", "did not find any IP address that other nodes reach, only 127.0.1.1"),
        ("10.9.9.9", "local node address: cannot use IP '10.9.9.9'"),
    ],
)
def test_a_name_with_a_wrong_address_is_refused_before_anything_changes(
    node: Node, address: str, reason: str, links: dict[int, Link]
) -> None:
    """The file system would not start again, whatever the links are."""
    node.commands.fail.add("ip address show to 10.9.9.9/32 up")
    node.host = replace(node.host, lookup=lambda name: [address])
    before = node.state()
    with pytest.raises(ClusterError, match=reason):
        create_cluster(node.host, CreateRequest("lab", links))
    assert node.state() == before


def _fails(node: Node) -> None:
    node.commands.fail.add(RESTART)


def _interrupted(node: Node) -> None:
    def interrupt() -> None:
        raise KeyboardInterrupt

    node.commands.on[RESTART] = interrupt


@pytest.mark.parametrize("breaks", [_fails, _interrupted])
@pytest.mark.parametrize("had_key", [False, True])
def test_a_failure_leaves_a_node_that_may_join_elsewhere(
    node: Node, breaks: Callable[[Node], None], had_key: bool
) -> None:
    breaks(node)
    if had_key:
        node.settings.corosync_dir.mkdir(parents=True)
        node.settings.corosync_authkey.write_bytes(b"own")
    with pytest.raises(
        ClusterError, match=r"(?s)^cluster creation failed: .*\nThis node is not in a cluster$"
    ):
        create_cluster(node.host, CreateRequest("lab"))
    assert not node.settings.cluster_conf.exists()
    assert node.settings.corosync_authkey.exists() is had_key


def test_an_interrupted_restart_is_waited_for(node: Node) -> None:
    """Else corosync.conf would not be found, and be there again with the file system."""
    conf, stored = node.settings.cluster_conf, node.settings.root / "in-the-database"

    def interrupt() -> None:
        node.unmount()
        conf.rename(stored)
        raise KeyboardInterrupt

    def sleep(seconds: float) -> None:
        node.time.wait(seconds)
        if stored.exists():
            stored.rename(conf)
            node.mount_quorate()

    node.commands.on[RESTART] = interrupt
    host = replace(node.host, clock=replace(node.host.clock, sleep=sleep))
    with pytest.raises(ClusterError, match=r"This node is not in a cluster$"):
        create_cluster(host, CreateRequest("lab"))
    assert not conf.exists()
    assert not stored.exists()


def test_ctrl_c_twice_takes_all_back(node: Node) -> None:
    _interrupted(node)
    node.commands.on["systemctl stop corosync"] = lambda: signal.raise_signal(signal.SIGINT)
    with pytest.raises(ClusterError, match=r"interrupted\nThis node is not in a cluster$"):
        create_cluster(node.host, CreateRequest("lab"))
    assert "systemctl restart pve-cluster" in node.commands.called


def test_a_file_system_that_does_not_come_back_is_told(node: Node) -> None:
    def fail() -> None:
        node.unmount()
        raise KeyboardInterrupt

    node.commands.on[RESTART] = fail
    with pytest.raises(ClusterError, match=r"not everything could be undone .*not writable after 10 s"):
        create_cluster(node.host, CreateRequest("lab"))
    assert node.settings.corosync_authkey.exists()


def test_what_was_not_restarted_yet_is_left_running(node: Node) -> None:
    (node.settings.mountpoint / "corosync.conf.new").mkdir()
    with pytest.raises(ClusterError, match=r"^cluster creation failed: "):
        create_cluster(node.host, CreateRequest("lab"))
    assert not [line for line in node.commands.called if "pve-cluster" in line]
    assert not node.settings.corosync_authkey.exists()
