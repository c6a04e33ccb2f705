"""n1 is the HA master of a cluster whose other nodes appear to run Proxmox VE. In order."""

import json

import pytest

from lab.guests.checking_vm import PYTHON
from lab.guests.ha import FAILOVER_SECONDS
from tests.lab.ha.support_ha import NODE_FAILURE, ha_cluster
from tests.lab.ha.support_health import protection, sh, wait_findings
from tests.lab.migration.support_proxmox import disguise

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]

VM = "--kvm 0 --memory 32 --vga none --freeze 1"
DISK = "/var/lib/vz/images/100/vm-100-disk-0.raw"
STATUS_DAEMON = """from quorate.node.host import Host
from quorate.statd.daemon import serve
serve(Host().settings, {"version": "9.2.6", "release": "9.2", "repoid": "0123"})"""
UNMONITORED = ("NODE_UNMONITORED node/n2", "NODE_UNMONITORED node/n3")


@pytest.fixture(scope="module")
def cluster(laboratories, tmp_path_factory):
    """VM 100 is on n2, with an unrecorded replica on n3. VM 101 is on n1."""
    with ha_cluster(laboratories, tmp_path_factory.mktemp("mixed")) as cluster:
        n1, n2, n3 = cluster.nodes
        sh(n1, f"qm create 101 {VM} --scsi0 local:0.01 --layout legacy")
        sh(n2, f"qm create 100 {VM} --scsi0 local:0.01; echo replicated | dd of={DISK} conv=notrunc")
        sh(n2, "systemctl stop pvescheduler; pvesr create-local-job 100-0 n3; pvesr run --id 100-0")
        sh(n2, "ha-manager add vm:100")
        sh(n2, "ha-manager rules add node-affinity pair --resources vm:100 --nodes n2,n3 --strict 1")
        cluster.wait_service("vm:100", n1, state="started", running=1)
        cluster.make_master(n1)
        sh(n1, "rm /etc/pve/nodes/n3/replicas/100")
        for node in (n2, n3):
            disguise(node)
            sh(node, "systemctl stop pve-health pvescheduler")
            node.run(["systemd-run", PYTHON, "-c", STATUS_DAEMON])
        yield cluster


@pytest.fixture(autouse=True)
def _expected(allow_warnings):
    allow_warnings(f"{NODE_FAILURE}|:drainplan:")


def test_muted_nodes_do_not_hide_a_lost_failover_or_a_backup_job_that_cannot_run(cluster):
    n1 = cluster.nodes[0]
    sh(n1, "printf '#!/bin/sh\\ncat > /dev/null' > /usr/sbin/sendmail; chmod +x /usr/sbin/sendmail")
    sh(n1, "pveum user modify root@pam --email root@example.com")
    assert "no new report" not in sh(n1, "pvecm health --refresh", fails=True)
    for key in (*wait_findings(n1, *UNMONITORED, only=True), *(f"SLOW_LINK node/n{n}" for n in "123")):
        sh(n1, f"pvecm mute {key} --reason known --until 1d")
    assert "the protection of 1 of 2 guests is unknown" in sh(n1, "pvecm health")
    assert "on n3 from a replica of unknown age" in protection(n1, 100)["failover"]["text"]

    sh(n1, "printf '\\nrestic: off\\n\\trepository /off\\n\\tdisable\\n' >> /etc/pve/storage.cfg")
    sh(
        n1,
        "printf 'vzdump: j\\n\\tschedule 2090-01-01\\n\\tvmid 100\\n\\tstorage off\\n' > /etc/pve/jobs.cfg",
    )
    sh(n1, "pvesr disable 100-0")
    found = wait_findings(n1, "GUEST_UNPROTECTED guest/100", "BACKUP_JOB_INVALID guest/100")
    assert "if n2 dies: stays down" in found["GUEST_UNPROTECTED guest/100"]["evidence"]
    assert found["GUEST_UNPROTECTED guest/100"]["commands"] == ["n1# ha-manager what-if n2"]
    assert "cannot use the restic storage" in found["BACKUP_JOB_INVALID guest/100"]["evidence"]
    sh(n1, "pvesr enable 100-0; rm /etc/pve/jobs.cfg")


def test_plans_name_what_proxmox_cannot_do(cluster):
    n1 = cluster.nodes[0]
    assert "only volumes on ZFS" in sh(n1, "pvesr create-local-job 101-0 n2", fails=True)
    assert "n2 runs Proxmox VE" in sh(n1, "ha-manager protect 101 --nodes n2 --dry-run", fails=True)
    check = json.loads(sh(n1, "pvesh get /nodes/n1/qemu/101/migrate --output-format json"))
    assert (check["allowed_nodes"], check["restart-nodes"]) == ([], ["n2", "n3"])
    assert "--delete layout,meta" in check["not_allowed_nodes"]["n2"]["blockers"][0]
    sh(n1, "qm start 101")
    assert "a running VM cannot move" in sh(n1, "pvecm node drain n1 --dry-run", fails=True)


def test_guest_of_a_proxmox_node_is_recovered_from_its_replica(cluster):
    n1, n2, n3 = cluster.nodes
    n2.power_cut()
    cluster.wait_service("vm:100", n1, timeout=FAILOVER_SECONDS, state="started", node="n3", running=1)
    assert sh(n3, f"head -n 1 {DISK}") == "replicated\n"
    assert "is of unknown age" in sh(n1, "journalctl -u pve-ha-crm")
