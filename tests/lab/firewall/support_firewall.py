"""Closes the firewall of lab nodes, and checks what it lets through."""

from lab import wait_for

CLUSTER_FW = "/etc/pve/firewall/cluster.fw"
CLOSED = "[OPTIONS]\nenable: 1\npolicy_in: DROP\npolicy_out: DROP\n"
CONNECT = "import socket, sys; socket.create_connection((sys.argv[1], int(sys.argv[2])), timeout=3)"


def sh(node, script, timeout=300, **options):
    return node.run(["sh", "-ec", script], timeout=timeout, **options).stdout


def is_loaded(node):
    return "Status: enabled/running\n" in sh(node, "pve-firewall status")


def has_table(node):
    return "inet quorate" in sh(node, "nft list tables")


def probe(node, peer, port=7):
    """Nothing listens on port 7, so an accepted connection is refused."""
    error = node.run(["python3", "-c", CONNECT, peer.address(), str(port)], check=False).stderr
    assert not error or "refused" in error or "timed out" in error, error
    return "DROP" if "timed out" in error else "ACCEPT"


def close(*nodes):
    sh(nodes[0], "mkdir -p /etc/pve/firewall")
    nodes[0].write_file(CLUSTER_FW, CLOSED)
    for node in nodes:
        wait_for(lambda node=node: has_table(node), timeout=60, what=f"the rules on {node.name}")


def wait_until_kept(*nodes):
    """Wait until the nodes would no longer blame the last change for the loss of a member."""
    for node in nodes:
        sh(node, "while test -e /var/lib/pve-firewall/rollback.json; do sleep 1; done")
