"""Failover between nodes with their own kernel: the real softdog, and the kernel's NFS server and client."""

from __future__ import annotations

import pytest

from lab.cluster import wait_api
from tests.lab.ha.support_faults import GENTLE, cluster_on_nfs
from tests.lab.ha.support_ha import NODE_FAILURE

pytestmark = [pytest.mark.long, pytest.mark.timeout(3000)]


def test_softdog_resets_a_cut_node_and_its_nfs_lock_does_not_block_recovery(
    new_cluster, tmp_path, allow_warnings
):
    """The node stays cut off after its reset, so it never tells the server that its image lock is stale."""
    allow_warnings(f"{NODE_FAILURE}|space of storage|stall")
    ha = cluster_on_nfs(new_cluster, tmp_path)
    server, n2, n3 = ha.lab.nodes
    vm = ha.add_vm(100, n3, pace=GENTLE)
    assert "softdog" in n3.read_file("/proc/modules")
    boots = n3.boots
    ha.lab.cut(n3.name)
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
