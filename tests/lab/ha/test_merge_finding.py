"""The loss that G5 does not rule out is not silent."""

import pytest

from lab.cluster import wait_writable
from tests.lab.ha.support_health import sh, wait_findings
from tests.lab.support_warnings import MEMBERSHIP_CHANGE, SERVICE_RESTART
from tests.support.cluster.doctor_advice import follow_advice

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

CLIENTS = "pve-ha-lrm pve-ha-crm pvescheduler pvestatd pve-health pve-firewall"


def test_changes_lost_to_a_lone_daemon_are_saved_and_reported(laboratories, allow_warnings):
    allow_warnings(f"{MEMBERSHIP_CHANGE}|{SERVICE_RESTART}|/etc/pve is read-only|could not notify via")
    with laboratories.cluster(nodes=3, token=None) as lab:
        lone, *majority = lab.nodes
        for node in lab.nodes:
            sh(node, f"systemctl stop {CLIENTS}")
        for node in majority:
            node.systemctl("stop", "pve-cluster")
        sh(lone, "mkdir /etc/pve/alone{1..100}; systemctl stop pve-cluster")
        for node in majority:
            node.systemctl("start", "pve-cluster")
        wait_writable(majority[0])
        sh(majority[0], "echo confirmed > /etc/pve/note")
        with_history, without = majority
        sh(without, "cd /var/lib/pve-cluster; mv history.db* /root; mkdir history.db")
        for node in lab.nodes:
            sh(node, f"systemctl start pve-cluster {CLIENTS}")

        found = wait_findings(lone, *(keys := ("CONFIG_DROPPED node/n2", "CONFIG_REPLACED node/n3")))
        assert all("'note'" in found[key]["evidence"] for key in keys)
        follow_advice(majority, without, [found[keys[1]]])
        sh(without, "test ! -e /etc/pve/note; rmdir /var/lib/pve-cluster/history.db")
        assert sh(without, "tar -xOf /root/replaced-* note 2>/dev/null") == "confirmed\n"
        follow_advice(majority, with_history, [found[keys[0]]], decide=True)
        assert sh(with_history, "cat /etc/pve/note") == "confirmed\n"
        wait_findings(lone, only=True)
