"""A replication job keeps working while its nodes are renamed and readdressed, and can outlive its target."""

from __future__ import annotations

import json
import time

import pytest

from lab import wait_for
from tests.lab.replication.support_replication import sh, wait_for_removal, wait_for_replica
from tests.lab.support_warnings import MEMBERSHIP_CHANGE

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]


def test_job_follows_renamed_and_readdressed_nodes_and_is_deleted_after_its_target(
    laboratories, allow_warnings
):
    allow_warnings(f"{MEMBERSHIP_CHANGE}|space of storage|100-0: got unexpected replication job error")
    allow_warnings("could not notify via target 'mail-to-root'")  # the nodes have no sendmail
    with laboratories.cluster(nodes=2, token=None) as lab:
        n1, n2 = lab.nodes

        def assert_next_run():
            """The job's worker has to recover by itself, and keep the replica that it had."""
            since = time.time()

            def has_run():
                job = sh(n1, "pvesh get /cluster/replication/100-0 --output-format json")
                return json.loads(job).get("replica_time", 0) > since

            assert "no replica" not in sh(n1, "pvesr replicas")
            wait_for(has_run, timeout=180, period=2, what="a run", seen=lambda: sh(n1, "pvesr status"))
            assert "local/target" in sh(n1, "pvesr status")
            assert sh(n2, "stat -c %i /var/lib/vz/images/100/*") == inode

        sh(n1, "qm create 100 --kvm 0 --memory 32 --vga none --freeze 1 --scsi0 local:0.01; qm start 100")
        assert "are not replicated" in sh(n1, "pvesr create-local-job 100-0 n2 --schedule '*:*:0/5'")
        wait_for_replica(n1, 100, n2)
        inode = sh(n2, "stat -c %i /var/lib/vz/images/100/*")

        sh(n1, "pvesm add dir mine --path /srv/mine --content images --nodes n1")
        assert "cannot add non-replicatable volume" in sh(n1, "qm set 100 --scsi1 mine:0.01", fails=True)
        assert "vm-100" not in sh(n1, "pvesm list mine")

        sh(n1, "pvecm node rename n2 target")
        assert_next_run()
        sh(n1, "pvecm node rename n1 source")
        assert_next_run()
        sh(n2, "sysctl net.ipv4.conf.eth0.promote_secondaries=1; ip address add 10.77.0.102/24 dev eth0")
        sh(n1, "pvecm node readdress target --link0 10.77.0.102")
        sh(n2, "ip address del 10.77.0.2/24 dev eth0")
        assert_next_run()

        n2.power_off()
        wait_for(
            lambda: n1.run(["pvecm", "expected", "1"], check=False).returncode == 0, timeout=60, what="quorum"
        )
        sh(n1, "pvecm delnode target; pvesr delete 100-0")
        wait_for_removal(n1, "100-0")
        assert sh(n1, "find /var/lib/pve-manager/replicas /etc/pve/nodes/*/replicas -type f") == ""
