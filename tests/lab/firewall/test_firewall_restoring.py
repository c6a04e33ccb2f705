"""The daemon restores its table after other programs have replaced or removed it."""

import pytest

from lab import wait_for
from lab.cluster import wait_mounted
from tests.lab.firewall.support_firewall import CLOSED, CLUSTER_FW, close, is_loaded, sh

pytestmark = pytest.mark.long

OLD, NEW = "203.0.113.66", "203.0.113.5"
LISTING = "nft -s list table inet quorate | sort"
ALLOW = """
from quorate.firewall.temporary import allow_servers
from quorate.node.host import Host
allow_servers(Host(), {"server": "192.0.2.77,2001:db8::77"})
"""
IS_SUSPECT = """
from quorate.firewall.loader import Loader
from quorate.node.host import Host
loader = Loader(Host())
print(loader.damaged() or loader.is_suspect)
"""


def wait_verified(node):
    wait_for(lambda: node.python(IS_SUSPECT).strip() == "False", timeout=60, what="the daemon's check")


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
    wait_verified(node)
    assert OLD not in sh(node, "nft list ruleset")

    name = sh(node, "nft list chain inet quorate cluster-in | grep -o 'set-[0-9a-f]*'").strip()
    handle = f"$(nft -a list chain inet quorate cluster-in | sed -n '/{name}/s/.* //p')"
    intact = sh(node, LISTING)
    for edit in (
        f"flush set inet quorate {name}",
        f"delete element inet quorate {name} {{ {NEW} }}",
        f"replace rule inet quorate cluster-in handle {handle} accept",
    ):
        sh(node, f"nft {edit}")
        wait_for(lambda: sh(node, LISTING) == intact, timeout=60, what=f"the end of '{edit}'")

    # Neither packets nor another program's table cause a reload
    wait_verified(node)
    handles = sh(node, "nft -as list table inet quorate")
    sh(node, f"ping -c 1 {node.address()}; nft add table ip other")
    wait_verified(node)
    assert sh(node, "nft -as list table inet quorate") == handles

    node.python(ALLOW)
    sh(node, f"nft flush set inet quorate {name}")
    wait_for_rule(node, NEW)
    assert all(f"{address} timeout" in sh(node, LISTING) for address in ("192.0.2.77", "2001:db8::77"))

    sh(node, "systemctl stop pve-cluster; nft flush ruleset")
    wait_for_rule(node, NEW)
    sh(node, "systemctl mask pve-cluster; systemctl restart pve-firewall; nft flush ruleset")
    wait_for_rule(node, NEW)
    sh(node, "systemctl unmask pve-cluster; systemctl start pve-cluster")
    wait_for(lambda: is_loaded(node), timeout=60, what="a status without pending changes")
