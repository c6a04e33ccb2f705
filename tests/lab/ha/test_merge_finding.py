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
        for node in lab.nodes:
            sh(node, f"systemctl start pve-cluster {CLIENTS}")

        found = wait_findings(lone, "CONFIG_REPLACED node/n2", "CONFIG_REPLACED node/n3")
        for node in majority:
            finding = found[f"CONFIG_REPLACED node/{node.name}"]
            assert "'note'" in finding["evidence"]
            follow_advice(majority, node, [finding])
            sh(node, "test ! -e /etc/pve/note")
            assert sh(node, "tar -xOf /root/replaced-* note 2>/dev/null") == "confirmed\n"
        wait_findings(lone, only=True)
