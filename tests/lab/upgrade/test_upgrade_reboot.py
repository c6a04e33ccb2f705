"""The core of the rolling update: one node's turn under a writing VM."""

import pytest

from lab.cluster import wait_writable
from lab.guests.ha import HaCluster
from lab.guests.updates import ASKS_FOR_REBOOT, UpdateRepository
from tests.lab.ha.support_health import sh
from tests.lab.upgrade.support_upgrade import PROVOKED, assert_no_flags, boot_ids, owners, versions, wait_run


@pytest.mark.timeout(900)
def test_node_is_emptied_updated_and_rebooted_only_while_all_others_are_online(
    laboratories, allow_warnings, tmp_path
):
    allow_warnings(PROVOKED)
    with laboratories.cluster(nodes=3, token=None) as lab:
        n1, n2, n3 = lab.nodes
        version = UpdateRepository(tmp_path / "updates", lab.nodes).release(ASKS_FOR_REBOOT)
        vm, before = HaCluster(lab, tmp_path).add_vm(100, n1, managed=False), boot_ids([n1])
        sh(n1, "qm start 100")
        sh(n3, "systemctl stop corosync")
        assert "blocker: n3 is offline" in sh(n1, "pvecm upgrade start --nodes n1", fails=True)
        sh(n3, "systemctl start corosync")
        wait_writable(n3)
        sh(n1, "pvecm upgrade start --nodes n1")
        wait_run([n2])
        assert boot_ids([n1]) != before
        assert (versions(lab.nodes), owners(n2)) == ([version, "1", "1"], {100: "n1"})
        assert_no_flags(n2)
        vm.wait_for_writes([n1])
        vm.check()
