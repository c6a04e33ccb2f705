"""Changes that would take away their own ground: a running node of two, and all that depends on a QDevice."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator

import pytest

from lab import Lab, Node, wait_for
from lab.cluster import form_cluster, is_writable, wait_api, wait_mounted
from tests.lab.cluster.support_pvecm import add, configured, let_in
from tests.lab.conftest import Laboratories
from tests.lab.filesystem.support_fs import LOST_QUORUM
from tests.lab.support_warnings import COROSYNC_CONF_CHANGE, FAILED_JOIN, MEMBERSHIP_CHANGE, SERVICE_RESTART

SETUP_SECONDS = 240
VOTES = "Total votes:      {}\n"


@pytest.fixture(scope="module")
def lab(laboratories: Laboratories) -> Iterator[Lab]:
    """n1 and n2 are a cluster; n3 has the QDevice's server, and n4 wants to join."""
    with laboratories.lab(nodes=4, links=1) as made:
        form_cluster(made, ["n1", "n2"])
        wait_mounted(made.node("n3"))
        let_in(made.node("n1"), made.node("n3"))
        yield made


def refused(node: Node, *words: str) -> str:
    """What `pvecm` says when it refuses."""
    done = node.run(["pvecm", *words], check=False, timeout=SETUP_SECONDS)
    assert done.returncode == 255, done.stdout
    return done.stderr + done.stdout


def wait_votes(node: Node, *lines: str) -> None:
    wait_for(
        lambda: all(line in node.run(["pvecm", "status"], check=False).stdout for line in lines),
        timeout=30,
        what=f"{node.name} to show {lines}",
        seen=lambda: node.run(["pvecm", "status"], check=False).stdout,
    )


@pytest.mark.long
def test_a_qdevice_without_its_server_is_taken_back(lab: Lab, allow_warnings: Callable[[str], None]) -> None:
    allow_warnings("corosync-qdevice|lacks the QDevice's vote")  # if the attempt takes more than a minute
    n1, n2, server, _ = lab.nodes
    server.run(["systemctl", "stop", "corosync-qnetd"])
    said = refused(n1, "qdevice", "setup", server.address())
    assert f"does not reach corosync-qnetd at {server.address()}" in said
    assert "systemctl enable --now corosync-qnetd" in said
    assert "device" not in n1.read_file("/etc/pve/corosync.conf")
    for node in (n1, n2):
        assert node.run(["ls", "/etc/corosync/qdevice"], check=False).returncode != 0
        assert not node.is_active("corosync-qdevice")


@pytest.mark.long
def test_qdevice_setup_after_a_cluster_rename(lab: Lab, allow_warnings: Callable[[str], None]) -> None:
    for pattern in ("corosync-qdevice", LOST_QUORUM, MEMBERSHIP_CHANGE, COROSYNC_CONF_CHANGE):
        allow_warnings(pattern)
    n1, n2, server, _ = lab.nodes
    server.run(["systemctl", "start", "corosync-qnetd"])
    n1.run(["pvecm", "cluster", "rename", "prod"], timeout=SETUP_SECONDS)
    n1.run(["pvecm", "qdevice", "setup", server.address()], timeout=SETUP_SECONDS)
    wait_votes(n2, "Expected votes:   3\n", VOTES.format(3))
    assert 'Cluster "prod"' in server.run(["corosync-qnetd-tool", "-l"]).stdout
    n1.run(["pvecm", "qdevice", "remove"], timeout=SETUP_SECONDS)
    wait_votes(n2, "Expected votes:   2\n", VOTES.format(2))


@pytest.mark.long
def test_check_with_a_join_token_does_not_use_it_up(lab: Lab) -> None:
    n1, _, _, n4 = lab.nodes
    token = n1.run(["pvecm", "token", "create"], timeout=60).stdout
    wait_api(n1)
    done = n4.run(["pvecm", "check", "--token", "-"], input=token, check=False, timeout=60)
    assert done.returncode in (0, 1), done.stdout + done.stderr  # a busy machine has jitter
    assert f"link0: {n4.address()} to {n1.address()}, UDP 5405, latency" in done.stdout
    assert "digest" in n1.read_file("/etc/pve/priv/join-tokens.json")


@pytest.mark.long
def test_nodes_come_and_go_while_a_qdevice_is_in_place(
    lab: Lab, allow_warnings: Callable[[str], None]
) -> None:
    """A new one gets the QDevice's certificate. Behind a running one that leaves, a further loss is borne."""
    allow_warnings("corosync-qdevice")
    n1, n2, server, n4 = lab.nodes
    server.run(["systemctl", "start", "corosync-qnetd"])
    n1.run(["pvecm", "qdevice", "setup", server.address()], timeout=SETUP_SECONDS)
    wait_votes(n2, "Expected votes:   3\n", VOTES.format(3))
    wait_api(n4)
    status, output = add(n4, n1)
    assert status == 0, output
    assert "with 3 nodes the QDevice breaks no tie" in output
    for node in (n1, n2, n4):
        wait_votes(node, "Expected votes:   4\n", VOTES.format(4))
        said = node.run(["corosync-qdevice-tool", "-s"]).stdout
        assert re.search(r"^State:\s+Connected$", said, re.MULTILINE), said
    n1.run(["pvecm", "delnode", "n4"], timeout=SETUP_SECONDS)
    told = n4.run(["pvecm", "status"], check=False).stderr
    assert re.search(r"'n4' was removed from the cluster: version \d+ of corosync.conf", told), told
    for node in (n1, n2):
        wait_votes(node, "Expected votes:   3\n", VOTES.format(3))
    assert n4.run(["ls", "/etc/corosync/qdevice"], check=False).returncode != 0
    n2.power_cut()
    n1.write_file("/etc/pve/while-the-qdevice-votes", "kept\n")  # Corosync takes nothing for up to 12 s
    wait_votes(n1, "Quorate:          Yes\n", VOTES.format(2))
    assert is_writable(n1)
    n2.power_on()
    wait_votes(n2, VOTES.format(3))
    n1.run(["pvecm", "qdevice", "remove"], timeout=SETUP_SECONDS)
    for node in (n1, n2):
        wait_votes(node, "Expected votes:   2\n", VOTES.format(2))


def test_what_would_cost_quorum_says_so_in_votes(lab: Lab) -> None:
    n2 = lab.node("n2")
    for path, *words in (
        ("/nodes/n2/status", "--command", "reboot"),
        ("/nodes/n2/services/corosync/stop",),
    ):
        done = n2.run(["pvesh", "create", path, *words, "--keep-quorum", "1"], check=False)
        assert done.returncode != 0
        assert "costs the cluster its quorum: 1 of 2 votes remain, 2 are needed" in done.stderr
    assert n2.is_active("corosync")


def typed(node: Node, line: str, answer: str = "") -> str:
    """What root's login shell shows when this is typed."""
    shell = ["script", "-qec", "bash -l", "/dev/null"]
    return node.run(shell, input=f"{line}; exit\n{answer}\n", check=False, timeout=60).stdout


def test_a_login_shell_asks_before_the_node_leaves(lab: Lab) -> None:
    n1, n2, _, stranger = lab.nodes
    for line in ("reboot", "systemctl poweroff", "systemctl stop corosync"):
        said = typed(n2, line, "n")
        assert "stopping 'n2' costs the cluster its quorum: 1 of 2 votes remain, 2 are needed" in said
        assert "Go on? [y/N]" in said
    assert n2.is_active("corosync")
    assert "Go on?" not in typed(stranger, "systemctl stop corosync")  # in no cluster
    typed(n2, "systemctl stop corosync", "y")
    assert not n2.is_active("corosync")
    n2.run(["systemctl", "start", "corosync"])
    wait_votes(n1, VOTES.format(2))


def test_a_machine_that_is_called_like_a_member_does_not_take_its_place(
    lab: Lab, allow_warnings: Callable[[str], None]
) -> None:
    """Installers give every machine the same name; the member that is asked is not the namesake."""
    allow_warnings(SERVICE_RESTART)
    allow_warnings(FAILED_JOIN)
    n1, n2, stranger, _ = lab.nodes
    before = n1.read_file("/etc/pve/corosync.conf")
    hosts = stranger.read_file("/etc/hosts")
    stranger.write_file("/etc/hosts", f"{stranger.address()} n1\n127.0.0.1 localhost\n")
    stranger.run(["hostname", "n1"])
    stranger.run(["systemctl", "restart", "pve-cluster"])
    wait_mounted(stranger)
    status, output = add(stranger, n2, "--force")
    assert status == 255
    assert f"'n1' is a member of this cluster and online at {n1.address()}: give this machine" in output
    assert n1.read_file("/etc/pve/corosync.conf") == before
    stranger.run(["hostname", "n3"])
    stranger.write_file("/etc/hosts", hosts)


def test_a_running_node_of_two_is_removed_and_the_other_goes_on(lab: Lab) -> None:
    n1, n2, _, _ = lab.nodes
    n1.run(["pvecm", "delnode", "n2"], timeout=60)
    assert set(configured(n1)) == {"n1"}
    assert is_writable(n1)
    wait_for(lambda: not n2.is_active("corosync"), timeout=60, what="corosync of n2 to end")
    assert is_writable(n1)
