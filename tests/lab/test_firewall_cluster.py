"""A cluster whose firewall drops everything by default in both directions."""

import pytest

from lab import wait_for
from lab.base import ROOT_PASSWORD
from lab.cluster import fingerprint, join, wait_api, wait_mounted, wait_writable
from lab.handmade import wait_quorate
from tests.lab.guide import PAGES, perform_and_count, place, read_guide

CLUSTER_FW = "/etc/pve/firewall/cluster.fw"
CLOSED = "[OPTIONS]\nenable: 1\npolicy_in: DROP\npolicy_out: DROP\n"
CONNECT = "import socket, sys; socket.create_connection((sys.argv[1], int(sys.argv[2])), timeout=2)"
BRIDGE = "ip link add vmbr0 up type bridge"


def sh(node, script, **options):
    return node.run(["sh", "-ec", script], **options).stdout


def is_loaded(node):
    return "Status: enabled/running\n" in sh(node, "pve-firewall status")


def has_table(node):
    return "inet quorate" in sh(node, "nft list tables")


def probe(node, peer, port=7):
    """Nothing listens on port 7, so an accepted connection is refused."""
    error = node.run(["python3", "-c", CONNECT, peer.address(), str(port)], check=False).stderr
    return "ACCEPT" if "refused" in error or not error else "DROP"


def close(*nodes):
    sh(nodes[0], "mkdir -p /etc/pve/firewall")
    nodes[0].write_file(CLUSTER_FW, CLOSED)
    for node in nodes:
        wait_for(lambda node=node: has_table(node), timeout=60, what=f"the rules on {node.name}")


def test_firewall_guide(laboratories, allow_warnings, record_property):
    allow_warnings(r"cluster\.fw.*(-sorce|its last valid version applies)")
    guide = read_guide(PAGES / "firewall.md")
    with place(laboratories, guide) as lab:
        perform_and_count(lab, guide, record_property)


@pytest.mark.long
@pytest.mark.timeout(1500)
def test_closed_cluster_joins_migrates_and_boots_without_quorum(laboratories, allow_warnings):
    allow_warnings(r"pve-firewall.*rolling back")  # Corosync restarts right after a change
    with laboratories.cluster(nodes=3, links=2, members=2, cluster_links=2, token=None) as lab:
        n1, n2, n3 = lab.nodes
        assert (probe(n1, n2), sh(n1, "nft list tables")) == ("ACCEPT", "")
        close(n1, n2)
        close(n3)
        assert probe(n1, n2) == "DROP"
        # A busy machine makes the links slow; any other warning is about a blocked probe
        warnings = [line for line in join(n3, n1, links=2).splitlines() if "WARN" in line]
        assert [line for line in warnings if " ms" not in line] == []
        wait_quorate(lab.nodes)
        for node in lab.nodes:
            sh(node, f"conntrack --flush; {BRIDGE}")  # nothing may depend on an earlier connection

        sh(
            n1,
            "qm create 100 --memory 32 --kvm 0 --net0 virtio,bridge=vmbr0,firewall=1; qm start 100",
            timeout=180,
        )
        for source, target, kind in ((n1, n3, "insecure"), (n3, n2, "tls"), (n2, n1, "secure")):
            sh(source, f"qm migrate 100 {target.name} --online --migration_type {kind}", timeout=240)
        sh(n1, "qm stop 100", timeout=120)

        n1.write_file(CLUSTER_FW, f"{CLOSED}[RULES]\nIN DROP -p udp\nOUT DROP -p udp\n")
        wait_for(lambda: "jump cluster-in" in sh(n3, "nft list ruleset"), timeout=60, what="the rule")
        sh(n3, "conntrack --flush; systemctl restart corosync")
        wait_quorate(lab.nodes)
        links = lambda: sh(n3, "corosync-cfgtool -s").split().count("connected")  # noqa: E731
        wait_for(lambda: links() == 4, timeout=60, what="both links to both peers")

        n1.power_cut()
        n2.power_cut()
        sh(n3, "systemctl disable pve-firewall; systemctl mask pve-firewall")
        n3.reboot()
        assert "jump cluster-in" in sh(n3, "nft list ruleset")
        sh(n3, "systemctl unmask pve-firewall; pve-firewall start")
        wait_for(lambda: is_loaded(n3), timeout=120, what="the daemon to take over without quorum")
        sh(n3, "pve-firewall restart")
        assert "removed the" not in n3.journal()
        sh(n3, "systemctl stop pve-firewall")
        assert not has_table(n3)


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
    kept = ["test", "!", "-e", "/var/lib/pve-firewall/rollback.json"]
    wait_for(lambda: n1.run(kept, check=False).returncode == 0, timeout=60, what="the end of the watch")
    assert is_loaded(n1)
    assert probe(n1, n2) == "DROP"
