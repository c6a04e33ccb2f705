"""`pvecm doctor` on real nodes: troubles are found, and the commands that it gives mend them."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from lab import Lab, wait_for
from lab.cluster import wait_writable
from lab.node import Node
from tests.lab.cluster.support_pvecm import wait_members
from tests.support.cluster.doctor_advice import follow_advice

SECONDS = 60.0
CONF = "/etc/corosync/corosync.conf"


def look(node: Node) -> dict[str, dict[str, Any]]:
    """Troubles by their code."""
    done = node.run(["pvecm", "doctor", "--output-format", "json"], check=False)
    assert done.returncode in (0, 1, 2, 3), done.stderr
    found = {trouble["code"]: trouble for trouble in json.loads(done.stdout)["troubles"]}
    found.pop("SLOW_LINK", None)  # true on a machine that others keep busy
    return found


def wait_for_troubles(node: Node, *codes: str) -> dict[str, dict[str, Any]]:
    """Exactly these are found, after a while."""
    last: dict[str, dict[str, Any]] = {}

    def found() -> bool:
        nonlocal last
        last = look(node)
        return last.keys() == set(codes)

    wait_for(found, timeout=SECONDS, what=f"the doctor on {node.name} to find {codes}", seen=lambda: last)
    return last


@pytest.fixture(autouse=True)
def announced(allow_warnings: Callable[[str], None]) -> None:
    allow_warnings("corosync")


def test_a_healthy_cluster(cluster: Lab) -> None:
    for node in cluster.nodes:
        wait_for_troubles(node)
    shown = cluster.node("n1").run(["pvecm", "doctor"], check=False).stdout
    assert shown.startswith(("OK: no known trouble found\n", "WARNING: a link is slow\n"))


def test_corosync_was_stopped(cluster: Lab) -> None:
    n1, _, n3 = cluster.nodes
    n3.run(["systemctl", "stop", "corosync"])
    trouble = wait_for_troubles(n3, "COROSYNC_STOPPED")["COROSYNC_STOPPED"]
    assert "it was stopped" in trouble["evidence"]
    assert "n3 is not in the membership, and answers over SSH" in look(n1)["NODE_OFFLINE"]["evidence"]
    follow_advice(cluster.nodes, n3, [trouble])
    wait_members(n1, "n1", "n2", "n3")
    wait_for_troubles(n3)


def test_a_wrong_authkey(cluster: Lab) -> None:
    n1, _, n3 = cluster.nodes
    n3.run(["sh", "-c", "head -c 256 /dev/urandom > /etc/corosync/authkey; systemctl restart corosync"])
    assert "is another one than on" in look(n3)["WRONG_KEY"]["evidence"]
    trouble = wait_for_troubles(n1, "WRONG_KEY")["WRONG_KEY"]
    assert "authkey of n3" in trouble["evidence"]
    follow_advice(cluster.nodes, n1, [trouble])
    wait_members(n1, "n1", "n2", "n3")
    wait_for_troubles(n3)


def test_a_mistake_in_one_nodes_file_is_mended_by_the_next_start(cluster: Lab) -> None:
    """Corosync would only say that expected_votes must be configured; the node takes the quorum's file."""
    n1, _, n3 = cluster.nodes
    n3.run(["systemctl", "stop", "corosync"])
    n3.run(["sed", "-i", "s/ring0_addr: 10.77.0.2/ring0_addr: storage2/", CONF])
    n3.run(["systemctl", "start", "corosync"], check=False)  # a busy member may answer only the next attempt
    wait_members(n1, "n1", "n2", "n3")
    assert n3.read_file(CONF) == n1.read_file(CONF)
    wait_writable(n3)


def test_without_the_file_system(cluster: Lab) -> None:
    n3 = cluster.node("n3")
    n3.run(["systemctl", "stop", "pve-cluster"])
    trouble = look(n3)["FILE_SYSTEM_DOWN"]
    assert trouble["evidence"] == "nothing is mounted at /etc/pve"
    follow_advice(cluster.nodes, n3, [trouble])
    wait_writable(n3)
    wait_for_troubles(n3)


def test_a_stale_host_key(cluster: Lab) -> None:
    n1 = cluster.node("n1")
    n1.run(["sed", "-i", "s/^n3 ssh-rsa ..../n3 ssh-rsa OLD+/", "/etc/pve/priv/known_hosts"])
    trouble = wait_for_troubles(n1, "STALE_HOST_KEY")["STALE_HOST_KEY"]
    follow_advice(cluster.nodes, n1, [trouble])
    wait_for_troubles(n1)


def test_a_removed_node_that_runs(cluster: Lab) -> None:
    """From here on n3 does not come back."""
    n1, _, n3 = cluster.nodes
    n1.run(["pvecm", "delnode", "n3", "--keep-secrets"])
    assert (
        "answers at 10.77.0.3" in wait_for_troubles(n1, "REMOVED_NODE_RUNS")["REMOVED_NODE_RUNS"]["evidence"]
    )
    assert "does not list n3" in look(n3)["REMOVED_HERE"]["evidence"]


def test_a_removed_node_that_runs_after_the_clean_up(cluster: Lab) -> None:
    """Nothing tells its name any more. Started again, it can't ask the members whether it was removed."""
    n1, _, n3 = cluster.nodes
    n1.run(["pvecm", "delnode", "n3", "--cleanup"])
    wait_for_troubles(n1)
    n3.run(["systemctl", "start", "corosync"])
    trouble = wait_for_troubles(n1, "REMOVED_NODE_RUNS")["REMOVED_NODE_RUNS"]
    assert trouble["evidence"].startswith("10.77.0.3 is not in corosync.conf, but sends to this node")
    assert trouble["commands"] == ["10.77.0.3# systemctl disable --now corosync"]
    follow_advice(cluster.nodes, n1, [trouble])
    wait_for_troubles(n1)
