"""A node that was off, or cut off, while corosync.conf changed comes back by itself and disturbs nobody."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator

import pytest

from lab import Lab, Node, wait_for
from lab.cluster import is_writable, join, wait_api, wait_mounted, wait_read_only, wait_writable
from lab.handmade import wait_quorate
from tests.lab.cluster.support_corosync import CONF, running_version, version_of
from tests.lab.conftest import Laboratories

FORMED = "A new membership"
CALM_MEMBERSHIPS = 3
"""A node that comes back is taken up in one step or two; one with an old list of nodes comes and goes."""
WRITE_ON = "while [ ! -e /tmp/end ]; do echo x > /etc/pve/written || exit 1; sleep 0.1; done"


@pytest.fixture(scope="module")
def lab(laboratories: Laboratories) -> Iterator[Lab]:
    with laboratories.cluster(nodes=4, members=3) as made:
        yield made


def memberships(node: Node) -> int:
    """How often the membership has formed anew, as this node's Corosync logged it."""
    return node.journal("corosync").count(FORMED)


def raise_version(node: Node) -> int:
    """An edit as the manual describes it; the new version."""
    text = node.read_file(CONF)
    version = version_of(text) + 1
    node.write_file(f"{CONF}.new", re.sub(r"config_version: \d+", f"config_version: {version}", text))
    node.run(["mv", f"{CONF}.new", CONF])
    return version


def wait_version(node: Node, version: int) -> None:
    wait_for(
        lambda: running_version(node) == version,
        timeout=60,
        what=f"corosync on {node.name} to use version {version}",
        seen=lambda: node.journal("corosync", "-n", "30"),
    )


def test_a_node_that_was_off_while_another_joined_comes_back(lab: Lab) -> None:
    n1, n3, n4 = lab.node("n1"), lab.node("n3"), lab.node("n4")
    n3.power_off()
    wait_mounted(n4)
    wait_api(n4)
    join(n4, n1, links=1)
    before = memberships(n1)
    with n1.start_process(["sh", "-c", WRITE_ON]) as writer:
        n3.power_on()
        wait_quorate(lab.nodes)
        wait_writable(n3)
        n1.write_file("/tmp/end", "")
        assert writer.wait() == 0, writer.stdout.read()
    assert memberships(n1) - before <= CALM_MEMBERSHIPS
    assert "Received config version" not in n3.journal("corosync", "-b")


def test_a_node_that_was_cut_off_while_the_file_changed_comes_back(lab: Lab) -> None:
    n1, n3 = lab.node("n1"), lab.node("n3")
    lab.cut("n3")
    wait_read_only(n3)
    version = raise_version(n1)
    wait_version(n1, version)
    lab.heal("n3")
    wait_version(n3, version)
    wait_quorate(lab.nodes)
    wait_writable(n3)


def test_a_node_that_was_removed_while_it_was_off_leaves_the_others_alone(
    lab: Lab, allow_warnings: Callable[[str], None]
) -> None:
    n1, n2, n3, n4 = lab.nodes
    n3.power_off()
    n1.run(["pvecm", "delnode", "n3"], timeout=300)
    wait_quorate([n1, n2, n4])
    before = memberships(n1)
    n3.power_on()
    wait_for(lambda: n3.is_active("corosync"), timeout=120, what="Corosync of n3, which no member answers")
    assert not is_writable(n3)
    assert memberships(n1) == before


def test_two_nodes_meet_again_after_one_changed_the_file_alone(new_cluster: Callable[..., Lab]) -> None:
    """The manual's "write configuration when not quorate"."""
    lab = new_cluster(nodes=2)
    n1, n2 = lab.nodes
    n2.power_off()
    wait_read_only(n1)
    n1.run(["pvecm", "expected", "1"])
    wait_for(lambda: is_writable(n1), timeout=30, what="n1 to be writable with one vote")
    version = raise_version(n1)
    wait_version(n1, version)
    n2.power_on()
    wait_quorate([n1, n2])
    assert running_version(n2) == version
    wait_writable(n2)
