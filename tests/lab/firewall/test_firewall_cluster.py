"""The firewall's guide, and its rollback of rules that cut off members."""

import pytest

from lab import wait_for
from lab.cluster import fingerprint, wait_api, wait_mounted, wait_writable
from lab.handmade import wait_quorate
from lab.roots.base import ROOT_PASSWORD
from tests.lab.firewall.support_firewall import (
    CLOSED,
    CLUSTER_FW,
    has_table,
    is_loaded,
    probe,
    sh,
    wait_until_kept,
)
from tests.lab.guide import PAGES, perform_and_count, place, read_guide


def test_firewall_guide(laboratories, allow_warnings, record_property):
    allow_warnings(r"cluster\.fw.*(-sorce|its last valid version applies)")
    guide = read_guide(PAGES / "firewall.md")
    with place(laboratories, guide) as lab:
        perform_and_count(lab, guide, record_property)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_nodes_roll_back_rules_that_cut_the_tunnel_under_corosync(new_lab, allow_warnings):
    allow_warnings(r"pve-firewall.*(rolling back|rolled back|cuts off members)|pmxcfs.*(quorum|leader)")
    lab = new_lab(nodes=2)
    n1, n2 = lab.nodes
    for number, (node, peer) in enumerate(((n1, n2), (n2, n1)), 1):
        sh(node, f"ip link add tunnel up type vxlan id 1 remote {peer.address()} dstport 4789")
        sh(node, f"ip address add 10.99.0.{number}/24 dev tunnel")
        wait_mounted(node)
        wait_api(node)
    sh(n1, "pvecm create lab --link0 10.99.0.1", timeout=180)
    wait_writable(n1)
    wait_api(n1)
    add = f"pvecm add {n1.address()} --fingerprint {fingerprint(n1)} --link0 10.99.0.2"
    sh(n2, add, input=f"{ROOT_PASSWORD}\n", timeout=240)
    wait_quorate(lab.nodes)

    n1.write_file(CLUSTER_FW, CLOSED)
    for node in lab.nodes:
        wait_for(lambda node=node: "cuts off members" in node.journal(), timeout=180, what="the rollback")
    wait_quorate(lab.nodes)
    wait_writable(n1)
    assert "rolled back its own rules" in n1.run(["pve-firewall", "status"]).stderr

    n1.write_file(
        CLUSTER_FW, f"{CLOSED}[RULES]\nIN ACCEPT -p udp -dport 4789\nOUT ACCEPT -p udp -dport 4789\n"
    )
    for node in lab.nodes:
        wait_for(lambda node=node: has_table(node), timeout=60, what="the corrected rules")
    wait_until_kept(n1)
    assert is_loaded(n1)
    assert probe(n1, n2) == "DROP"
