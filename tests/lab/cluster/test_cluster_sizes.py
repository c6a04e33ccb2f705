"""A cluster grows from one node to five over IPv6, found by host names, and shrinks again.

One lab, on which each test stands on the one before.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from lab import Lab, Node, wait_for
from lab.cluster import (
    fingerprint,
    is_writable,
    set_token,
    wait_api,
    wait_mounted,
    wait_read_only,
    wait_writable,
)
from lab.handmade import TEST_TOKEN
from lab.record import node_number
from lab.roots.base import ROOT_PASSWORD
from tests.lab.cluster.support_pvecm import JOIN_LIMIT, configured, wait_members
from tests.lab.conftest import Laboratories
from tests.lab.support_warnings import COROSYNC_CONF_CHANGE, MEMBERSHIP_CHANGE, REPLACED_KEYS, SERVICE_RESTART

pytestmark = pytest.mark.long

SIZE = 5
AUTHKEY = "/etc/corosync/authkey"
CHANGE_SECONDS = 240


@pytest.fixture(scope="module")
def lab(laboratories: Laboratories) -> Iterator[Lab]:
    """Every node has an IPv6 address beside the one that its name stands for, and a name for that."""
    with laboratories.lab(nodes=SIZE, links=1) as made:
        names = "".join(f"{ipv6(node)} {node.name}-six\n" for node in made.nodes)
        for node in made.nodes:
            give_address(node)
            node.write_file("/etc/hosts", node.read_file("/etc/hosts") + names)
            wait_mounted(node)
            wait_api(node)
        yield made


def ipv6(node: Node) -> str:
    return f"fd77::{node_number(node.name)}"


def give_address(node: Node) -> None:
    node.run(["ip", "address", "add", f"{ipv6(node)}/64", "dev", "eth0", "nodad"])


def shows(node: Node, *lines: str) -> None:
    wait_for(
        lambda: set(lines) <= {squeezed(line) for line in status(node).splitlines()},
        timeout=60,
        what=f"{node.name} to show {lines}",
        seen=lambda: status(node),
    )


def status(node: Node) -> str:
    return node.run(["pvecm", "status"], check=False).stdout


def squeezed(line: str) -> str:
    return " ".join(line.split())


@pytest.mark.timeout(1500)
def test_a_cluster_grows_from_one_to_five_nodes(lab: Lab) -> None:
    first, *others = lab.nodes
    first.run(["pvecm", "create", "six", "--link0", f"{first.name}-six"], timeout=CHANGE_SECONDS)
    wait_writable(first)
    set_token(first, TEST_TOKEN)
    shows(first, "Expected votes: 1", "Quorum: 1")
    for size, node in enumerate(others, 2):
        wait_api(first)
        if size == 2:
            check_first(node, first)
        argv = ["pvecm", "add", f"{first.name}-six", "--link0", f"{node.name}-six"]
        node.run([*argv, "--fingerprint", fingerprint(first)], input=f"{ROOT_PASSWORD}\n", timeout=JOIN_LIMIT)
        for member in (first, node):
            shows(member, f"Expected votes: {size}", f"Total votes: {size}", f"Quorum: {size // 2 + 1}")
        node.write_file(f"/etc/pve/from-{node.name}", node.name)
        wait_for(
            lambda node=node: first.run(["ls", f"/etc/pve/from-{node.name}"], check=False).returncode == 0,
            timeout=30,
            what=f"the file of {node.name} on {first.name}",
        )
    found = {name: entry["ring0_addr"] for name, entry in configured(first).items()}
    assert found == {node.name: ipv6(node) for node in lab.nodes}
    assert f"addr\t= {ipv6(first)}" in first.run(["corosync-cfgtool", "-s"]).stdout


def check_first(node: Node, member: Node) -> None:
    """All ways between both are tried before a join. A busy machine may be slow, which is a warning."""
    argv = ["pvecm", "check", f"{member.name}-six", "--link0", f"{node.name}-six"]
    done = node.run(
        [*argv, "--fingerprint", fingerprint(member)], input=f"{ROOT_PASSWORD}\n", check=False, timeout=60
    )
    assert done.returncode in (0, 1), done.stdout + done.stderr
    assert f"link0: {ipv6(node)} to {ipv6(member)}, UDP 5405, latency" in done.stdout


def test_lowered_expected_votes_end_by_themselves(lab: Lab, allow_warnings: Callable[[str], None]) -> None:
    allow_warnings("quorum|leader|corosync")
    n1, n2, *others = lab.nodes
    lab.split([["n1", "n2"], *([node.name] for node in others)])
    wait_read_only(n1)
    n1.run(["pvecm", "expected", "2", "--for", "20s"])
    wait_writable(n2)
    wait_read_only(n2)
    shows(n1, "Expected votes: 5", "Total votes: 2", "Quorum: 3 Activity blocked")
    lab.heal()
    wait_members(n1, *(node.name for node in lab.nodes))
    wait_writable(n1)


def test_a_removed_node_does_not_come_back(lab: Lab, allow_warnings: Callable[[str], None]) -> None:
    """It starts with all its old files, but nobody hears it."""
    allow_warnings(MEMBERSHIP_CHANGE)
    allow_warnings(SERVICE_RESTART)
    allow_warnings(REPLACED_KEYS)
    allow_warnings(COROSYNC_CONF_CHANGE)
    n1, *_, n5 = lab.nodes
    staying = [node.name for node in lab.nodes[:-1]]
    n1.run(["pvecm", "delnode", "n5", "--cleanup"], timeout=CHANGE_SECONDS)
    wait_members(n1, *staying)
    for node in lab.nodes[:-1]:
        assert node.read_file(AUTHKEY) == n1.read_file(AUTHKEY)
    assert n5.read_file(AUTHKEY) != n1.read_file(AUTHKEY)
    n5.reboot()
    give_address(n5)
    n5.run(["systemctl", "restart", "corosync"])
    wait_for(
        lambda: {"Quorate: No", "Total votes: 1"} <= {squeezed(line) for line in quorumtool(n5).splitlines()},
        timeout=60,
        what="n5 to be alone",
        seen=lambda: quorumtool(n5),
    )
    wait_members(n1, *staying)
    assert is_writable(n1)
    assert not is_writable(n5)


def quorumtool(node: Node) -> str:
    return node.run(["corosync-quorumtool", "-s"], check=False).stdout
