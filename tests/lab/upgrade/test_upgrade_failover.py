"""A node fails while the update has drained the one that has its guest's only replica."""

import pytest

from lab import wait_for
from lab.cluster import wait_writable
from lab.guests.ha import HaCluster
from lab.guests.updates import UpdateRepository
from tests.lab.ha.support_health import sh
from tests.lab.upgrade.support_upgrade import PROVOKED, assert_no_flags, owners, wait_run

pytestmark = [pytest.mark.long, pytest.mark.timeout(2400)]

HOLD = "while [ -e /run/hold ]; do sleep 1; done"


def test_drained_node_recovers_the_guest_and_the_update_goes_on(laboratories, allow_warnings, tmp_path):
    allow_warnings(f"{PROVOKED}|no recovery node found")  # until the update has paused
    with laboratories.cluster(nodes=3, token=None) as lab:
        n1, n2, n3 = lab.nodes
        updates = UpdateRepository(tmp_path / "updates", lab.nodes)
        vm = HaCluster(lab, tmp_path).add_vm(100, n1, managed=False, virtio0="local:0.01")
        sh(n1, "qm start 100; ha-manager protect 100 --nodes n2 --max-loss 1m")
        updates.release(HOLD)
        plan = sh(n2, "touch /run/hold; pvecm upgrade start --nodes n2 --reboot always")
        assert "vm:100: NO FAILOVER while n2" in plan
        wait_run(lab.nodes, "running", n2="install")
        assert "maintenance" in sh(n3, "ha-manager status")
        n1.power_cut()
        sh(n2, "rm /run/hold")
        assert "n1 is offline" in wait_run([n2, n3], "paused")["cause"]
        wait_for(lambda: owners(n3)[100] == "n2", timeout=400, period=3, what="the recovery")
        vm.wait_for_writes([n2])
        n1.power_on()
        for node in lab.nodes:
            wait_writable(node)
        wait_for(
            lambda: "restarts on n1" in sh(n2, "ha-manager protection || true"),
            timeout=400,
            period=5,
            what="its replica",
        )
        sh(n2, "pvecm upgrade resume")
        wait_run(lab.nodes)
        vm.wait_for_writes([lab.node(owners(n3)[100])])
        assert_no_flags(n3)
