"""A node that mounts a copy of a shared directory is reported, and gets no guest that HA does not manage."""

import pytest

from lab.cluster import wait_writable
from lab.storage.shared import share
from lab.waiting import wait_for
from tests.lab.ha.support_ha import NODE_FAILURE
from tests.lab.ha.support_health import FINDING_SECONDS, findings, sh, wait_findings

pytestmark = [pytest.mark.long, pytest.mark.timeout(1500)]

VM = "--kvm 0 --memory 32 --vga none --freeze 1"
COPY = "does not see the same storage 'nas'"
FINDING = "STORAGE_DIFFERS storage/n2/nas"
GUESTS = f"""
pvesm add dir nas --path /mnt/nas --content images,backup --shared 1; pvesm set local --content images
qm create 100 {VM} --scsi0 nas:0.001
qm create 101 {VM} --scsi0 nas:0.001 --scsi1 local:0.001
vzdump 101 --storage nas
"""


def test_health_protect_and_recovery_avoid_a_copy(new_cluster, allow_warnings, tmp_path):
    allow_warnings(f"{NODE_FAILURE}|STORAGE_DIFFERS|cannot be recovered: guest 10[01]")
    lab = new_cluster(nodes=3, token=None)
    n1, n2, n3 = lab.nodes
    share(tmp_path, lab.nodes, "/mnt/nas")
    sh(n3, GUESTS)
    archive = "nas:backup/" + sh(n3, "cd /mnt/nas/dump; ls *.vma").strip()
    mount_copy = "mount --bind /srv/copy /mnt/nas"
    sh(n2, f"cp -a /mnt/nas /srv/copy; {mount_copy}")
    wait_findings(n1, FINDING)
    assert COPY in sh(n3, "ha-manager protect 100 --nodes n2 --dry-run", fails=True)
    sh(n2, "umount /mnt/nas")
    wait_for(lambda: FINDING not in findings(n1), timeout=FINDING_SECONDS, period=2, what="it to clear")

    sh(n2, mount_copy)
    n3.power_cut()
    wait_for(lambda: '"online": 0' in n1.read_file("/etc/pve/.members"), timeout=90, what="n3 to leave")
    wait_writable(n1)
    for selection in ("--vmid 100", f"--vmid 101 --archive {archive}"):
        plan = f"pvecm node recover n3 --dry-run {selection}"
        assert COPY in sh(n1, f"{plan} --target n2", fails=True)
        assert "moves to n1" in sh(n1, plan)
    sh(n2, "pvesm accept nas")
    assert "moves to n2" in sh(n1, "pvecm node recover n3 --dry-run --vmid 100 --target n2")
