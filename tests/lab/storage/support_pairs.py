"""A cluster of two slow nodes, without the daemons."""

from contextlib import contextmanager

from lab.cluster import wait_writable
from lab.handmade import form_by_hand
from tests.lab.containers.support_running_containers import prepare_node
from tests.lab.replication.support_replication import sh


@contextmanager
def pair(laboratories, **options):
    """Yield two members that run only Corosync and pmxcfs, which saves minutes."""
    with laboratories.lab(nodes=2, daemons=False, **options) as lab:
        for node in lab.nodes:
            node.systemctl("unmask", "pve-cluster")
        form_by_hand(lab, token=lab.nodes[0].required_token)
        for node in lab.nodes:
            wait_writable(node)
            sh(node, "pvecm updatecerts")
            prepare_node(node)
        yield lab.nodes
