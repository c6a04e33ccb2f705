"""OSDs on block devices, through ceph-volume and LVM on a node with its own kernel."""

from __future__ import annotations

import pytest

from lab.cluster import wait_mounted
from tests.lab.ceph.support_ceph import query, refused, run, wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]


def test_osd_on_a_disk_survives_a_reboot_and_is_wiped_when_destroyed(new_lab, allow_warnings):
    allow_warnings("end task UPID:n1:.*:ceph(create|destroy)osd")
    node = new_lab(nodes=1, kernel="uml", ceph=True, daemons=False, memory=3072).node("n1")
    disk = node.spare_disk
    node.systemctl("unmask", "pve-cluster")
    node.systemctl("start", "pve-cluster")
    wait_mounted(node)
    assert "is installed" in run(node, "pveceph install")
    run(node, "pveceph init --size 1")
    run(node, "pveceph mon create")
    run(node, "pveceph mgr destroy n1")  # too expensive on this kernel, and not needed here

    run(node, f"mkfs.ext4 -q {disk} 8M")
    assert "is already in use" in refused(node, f"pveceph osd create {disk}")
    run(node, f"wipefs --all {disk}")
    output = run(node, f"pveceph osd create {disk}")
    assert "created osd.0" in output
    assert "AQ" not in output
    assert "belongs to Ceph's osd.0" in refused(node, f"pveceph osd create {disk}")

    booted = query(node, "ceph osd dump")["osds"][0]["up_from"]
    node.reboot()
    wait_mounted(node)
    wait_until(node, "osd.0 to start", lambda: query(node, "ceph osd dump")["osds"][0]["up_from"] > booted)

    destroy(node)
    assert run(node, f"wipefs {disk}") == ""
    assert run(node, "find /var/lib/ceph/osd /etc/systemd -name ceph-0 -o -name 'ceph-volume@lvm*'") == ""

    node.run(["sfdisk", disk], input="label: gpt\n,5500M\n,\n")
    options = f"--db_dev {disk}2 --db_dev_size 1 --encrypted 1 --crush-device-class fast"
    run(node, f"pveceph osd create {disk}1 {options}")
    metadata = query(node, "ceph osd metadata 0")
    assert metadata["bluefs_dedicated_db"] == "1"
    assert run(node, f"lsblk --noheadings --output TYPE {disk}").split().count("crypt") == 2
    assert query(node, "ceph osd crush class ls-osd fast") == [0]
    destroy(node)
    assert run(node, f"wipefs {disk}1") == ""
    assert "No such file" in refused(node, f"wipefs {disk}2")


def destroy(node):
    run(node, "pveceph osd out 0")
    run(node, "pveceph stop --service osd.0")
    assert "no manager runs" in refused(node, "pveceph osd destroy 0 --cleanup 1")
    for command in ("osd crush rm osd.0", "auth rm osd.0", "osd rm 0"):  # 'osd purge' needs a manager
        run(node, f"ceph {command}")
    run(node, "pveceph osd destroy 0 --cleanup 1")
