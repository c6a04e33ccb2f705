"""Failover between nodes with their own kernel: the real softdog, and the kernel's NFS server and client."""

from __future__ import annotations

import pytest

from lab.cluster import wait_api
from lab.guests.checking_guest import Pace
from lab.guests.ha import STORAGE, HaCluster
from tests.lab.ha.support_ha import NODE_FAILURE

pytestmark = [pytest.mark.long, pytest.mark.timeout(3000)]

GENTLE = Pace(working_set_mib=1, pages_per_step=128, ticks_per_step=100)
"""The guest is emulated inside User-Mode Linux."""


def test_softdog_resets_a_cut_node_and_its_nfs_lock_does_not_block_recovery(
    new_cluster, tmp_path, allow_warnings
):
    """The node stays cut off after its reset, so it never tells the server that its image lock is stale."""
    allow_warnings(f"{NODE_FAILURE}|space of storage|stall")
    lab = new_cluster(nodes=3, token=None, kernel="uml")
    server, n2, n3 = lab.nodes
    server.run(["mkdir", "/srv/nas"])
    server.write_file("/etc/exports", "/srv/nas *(rw,no_root_squash,no_subtree_check)\n")
    server.systemctl("start", "nfs-server")
    share = ["--server", server.address(), "--export", "/srv/nas", "--options", "vers=4.2"]
    server.run(["pvesm", "add", "nfs", STORAGE, *share, "--content", "images", "--nodes", "n2,n3"])
    ha = HaCluster(lab, tmp_path, nodes=[n2, n3], storage=False)
    vm = ha.add_vm(100, n3, pace=GENTLE)
    assert "softdog" in n3.read_file("/proc/modules")
    boots = n3.boots
    lab.cut(n3.name)
    owner, seconds = vm.wait_for_failover(n3)
    print(f"\n{vm.sid} wrote on {owner.name} {seconds:.0f} s after the cut")
    assert (n3.boots, n2.boots, server.boots) == (boots + 1, 1, 1)
    ha.wait_started(vm, n2)
    vm.verify(n2)
    n3.wait_booted()
    assert "was reset by its watchdog" in n3.journal()
    wait_api(n3)  # without quorum too
    assert "ERROR" not in n3.journal("pveproxy"), n3.journal(None, "-u", "pveproxy", "-u", "pve-cluster")
    assert n3.failed_units() == []
