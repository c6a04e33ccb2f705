"""n2 appears to run Proxmox VE, and is an HA master that chooses by rules and load alone. In order."""

import pytest

from lab import wait_for
from lab.guests.checking_vm import PYTHON
from lab.guests.ha import FAILOVER_SECONDS
from tests.lab.ha.support_ha import NODE_FAILURE, ha_cluster
from tests.lab.ha.support_health import FINDING_SECONDS, protection, sh, wait_findings
from tests.lab.migration.support_proxmox import disguise
from tests.support.cluster.doctor_advice import follow_advice

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]

VM = "--kvm 0 --memory 32 --vga none --freeze 1"
BLIND_MASTER = """from quorate.ha.engine import policy
policy.PRODUCTION = policy.PRODUCTION.disable("check_blockers", "explain", "prefer_room")
from quorate.cli.daemons.pve_ha_crm import entry
entry()"""


@pytest.fixture(scope="module")
def cluster(laboratories, tmp_path_factory):
    """VMs 100 and 101 have local disks on n1. VM 102 has none, and makes n3 busier than n2."""
    with ha_cluster(laboratories, tmp_path_factory.mktemp("master")) as cluster:
        n1, n2, n3 = cluster.nodes
        sh(n1, f"for id in 100 101; do qm create $id {VM} --scsi0 local:0.01; qm start $id; done")
        disguise(n2)
        sh(n2, "systemctl stop pve-health pvescheduler pve-ha-crm")
        n2.run(["systemd-run", PYTHON, "-c", BLIND_MASTER, "start", "--foreground"])
        sh(n3, f"qm create 102 {VM}; ha-manager add vm:102")
        cluster.wait_service("vm:102", n1, state="started", running=1)
        cluster.make_master(n2)
        yield cluster


@pytest.fixture(autouse=True)
def _expected(allow_warnings):
    allow_warnings(f"{NODE_FAILURE}|vm:10[12]|:qmigrate:102:|:qmstart:101:|target node 'n1' is offline")


def test_protect_adds_the_rule_without_which_nothing_says_ok(cluster):
    n1 = cluster.nodes[0]
    wait_for(
        lambda: (
            not n1.run(["ha-manager", "protect", "100", "--dry-run"], check=False, timeout=120).returncode
        ),
        timeout=FINDING_SECONDS,
        period=5,
        what="the nodes' health reports",
    )
    output = sh(n1, "ha-manager protect 100 101")
    assert "vm:100: restrict it to n1, n3" in output
    assert "OK: restarts on n3" in output
    assert "nothing to change" in sh(n1, "ha-manager protect 100")

    sh(n1, "ha-manager rules remove protect-101")
    answer = protection(n1, 101)["failover"]
    assert answer["state"] == "warning"
    assert "may choose n2" in answer["text"]
    assert "1 guest restarted, 1 guest uncertain" in sh(n1, "ha-manager what-if n1", fails=True)
    wait_findings(n1, "FAILOVER_DEGRADED guest/101")


def test_endless_migration_is_reported_and_its_remedy_ends_it(cluster):
    n1 = cluster.nodes[0]
    sh(n1, "ha-manager crm-command node-maintenance enable n3")
    finding = wait_findings(n1, "HA_MOVE_FAILING cluster")["HA_MOVE_FAILING cluster"]
    assert "the last to n2" in sh(n1, "ha-manager status")
    follow_advice(cluster.nodes, n1, [finding])
    cluster.wait_service("vm:102", n1, state="started", node="n1", running=1)
    assert "in a row" not in sh(n1, "ha-manager status")
    sh(n1, "ha-manager crm-command node-maintenance disable n3")
    cluster.wait_service("vm:102", n1, state="started", node="n3", running=1)


def test_guest_without_a_rule_is_stranded_and_the_remedy_starts_it(cluster):
    n1, _, n3 = cluster.nodes
    sh(n1, "ha-manager set 101 --max_restart 0 --max_relocate 0")
    n1.power_cut()
    cluster.wait_service("vm:100", n3, timeout=FAILOVER_SECONDS, state="started", node="n3", running=1)
    cluster.wait_service("vm:101", n3, state="error", node="n2")
    finding = wait_findings(n3, "HA_SERVICE_ERROR cluster")["HA_SERVICE_ERROR cluster"]
    assert "n3 has a replica" in finding["evidence"]
    follow_advice(cluster.nodes, n3, [finding], destroy=True)
    cluster.wait_service("vm:101", n3, state="started", node="n3", running=1)
