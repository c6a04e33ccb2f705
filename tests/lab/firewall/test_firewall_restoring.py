"""The daemon restores its table after other programs have replaced or removed it."""

import pytest

from lab import wait_for
from lab.cluster import wait_mounted
from tests.lab.support_firewall import CLOSED, CLUSTER_FW, close, is_loaded, sh

pytestmark = pytest.mark.long

OLD, NEW = "203.0.113.66", "203.0.113.5"


def wait_for_rule(node, address):
    wait_for(lambda: address in sh(node, "nft list ruleset"), timeout=60, what=f"the rule for {address}")


def test_replaced_and_removed_rules_return(new_lab, allow_warnings):
    allow_warnings("another program has changed or removed")
    (node,) = new_lab(nodes=1, daemons=False).nodes
    sh(node, "systemctl unmask pve-cluster pve-firewall; systemctl start pve-cluster pve-firewall")
    wait_mounted(node)
    close(node)
    rules = f"{CLOSED}[RULES]\nIN ACCEPT -source 192.0.2.1,192.0.2.3,192.0.2.5,"
    node.write_file(CLUSTER_FW, f"{rules}{OLD}\n")
    wait_for_rule(node, OLD)
    sh(node, "(echo 'flush ruleset'; nft list ruleset) > /root/saved.nft")
    node.write_file(CLUSTER_FW, f"{rules}{NEW}\n")
    wait_for_rule(node, NEW)
    assert is_loaded(node)

    sh(node, "nft -f /root/saved.nft")
    wait_for_rule(node, NEW)
    assert OLD not in sh(node, "nft list ruleset")

    name = sh(node, "nft list chain inet quorate cluster-in | grep -o 'set-[0-9a-f]*'").strip()
    sh(node, f"nft flush set inet quorate {name}; systemctl restart pve-firewall")
    wait_for_rule(node, NEW)

    sh(node, "systemctl stop pve-cluster; nft flush ruleset")
    wait_for_rule(node, NEW)
    sh(node, "systemctl mask pve-cluster; systemctl restart pve-firewall; nft flush ruleset")
    wait_for_rule(node, NEW)
    sh(node, "systemctl unmask pve-cluster; systemctl start pve-cluster")
    wait_for(lambda: is_loaded(node), timeout=60, what="a status without pending changes")
