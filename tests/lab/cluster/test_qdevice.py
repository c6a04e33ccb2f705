"""A QDevice set up without SSH to its server, and what its vote is worth when only one node stays."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from lab import Lab, wait_for
from lab.cluster import form_cluster, is_writable, wait_mounted
from lab.roots.plain import ensure_archive
from tests.lab.ha.support_health import wait_codes
from tests.lab.package.support_package import SEEN, apt
from tests.support.cluster.doctor_advice import repair
from tests.support.cluster.qdevice import SETUP_SECONDS, set_up_by_file

CAPTURE_MAIL = """
printf '#!/bin/sh\\ncat >> /var/tmp/mail\\n' > /usr/sbin/sendmail
chmod +x /usr/sbin/sendmail
touch /var/tmp/mail
pveum user modify root@pam --email admin@example.org
"""


@pytest.mark.long
def test_the_vote_stays_with_the_node_that_stays(
    new_lab: Callable[..., Lab], allow_warnings: Callable[[str], None]
) -> None:
    """n1 has the lowest ID: between two halves the server would decide for it, not for n2."""
    allow_warnings("corosync-qdevice")
    lab = new_lab(nodes=3, links=1)
    n1, n2, server = lab.nodes
    form_cluster(lab, ["n1", "n2"])
    wait_mounted(server)
    set_up_by_file(n2, server)
    shown = n2.run(["pvecm", "delnode", "n1", "--plan"]).stdout
    assert "leaves 2 of 2 votes present, 2 are needed" in shown
    assert "with one node /etc/pve is read-only while the QDevice's server is off" in shown
    n2.run(["pvecm", "delnode", "n1"], timeout=SETUP_SECONDS)
    wait_for(
        lambda: "Expected votes:   2\n" in n2.run(["pvecm", "status"], check=False).stdout,
        timeout=60,
        what="n2 to count without n1",
        seen=lambda: n2.run(["pvecm", "status"], check=False).stdout,
    )
    # On a busy machine the node may have to look for the members' configuration more than once
    wait_for(lambda: not n1.is_active("corosync"), timeout=300, what="corosync of n1 to end")
    assert is_writable(n2)
    assert "lost quorum" not in n2.journal("pve-cluster")
    n2.run(["pvecm", "qdevice", "remove"], timeout=SETUP_SECONDS)
    assert is_writable(n2)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_vote_survives_a_package_upgrade_and_its_loss_is_notified(new_lab, allow_warnings):
    allow_warnings("corosync-qdevice|node 'n1' lacks the QDevice's vote")
    lab = new_lab(nodes=3, links=1, seen={str(ensure_archive("corosync-qdevice")): SEEN})
    n1, _, server = lab.nodes
    form_cluster(lab, ["n1", "n2"], token=None)
    upgrade = f"install --reinstall --allow-downgrades {SEEN}/*.deb"
    n1.systemctl("enable", "corosync-qdevice")
    assert "Starting corosync-qdevice" not in apt(n1, upgrade)  # no device is configured
    set_up_by_file(n1, server)

    assert "Starting corosync-qdevice" in apt(n1, upgrade)
    wait_for(
        lambda: "Total votes:      3\n" in n1.run(["corosync-quorumtool", "-s"], check=False).stdout,
        timeout=60,
        what="the QDevice's vote",
    )

    n1.run(["sh", "-ec", CAPTURE_MAIL])
    n1.systemctl("stop", "corosync-qdevice")
    advice = n1.run(["pvecm", "ok-to-stop", "n2"], check=False)
    wait_codes(n1, "QDEVICE_SILENT")
    assert "corosync-qdevice" in advice.stdout + advice.stderr
    wait_for(
        lambda: "node 'n1' lacks the QDevice's vote" in n1.read_file("/var/tmp/mail"),
        timeout=180,
        what="the notification",
        seen=lambda: n1.journal("pvestatd"),
    )
    repair(lab.nodes, n1, "QDEVICE_SILENT")
