"""Containers that migrate between two nodes with LVM or ZFS, and replication on thick LVM."""

import pytest

from tests.lab.containers.support_running_containers import Ct
from tests.lab.replication.support_replication import sh
from tests.lab.storage.support_lvm import speed_up
from tests.lab.storage.support_moves import add_lvm, add_zfs
from tests.lab.storage.support_pairs import pair

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

DISK = "local/vm-101-disk-0"


@pytest.fixture(scope="module")
def lvm_nodes(laboratories):
    with pair(laboratories, kernel="uml") as nodes:
        for node in nodes:
            speed_up(node)
            # With this kernel's RT_GROUP_SCHED, a real-time process blocks the CPU controller
            sh(node, "chrt --all-tasks --other --pid 0 $(pidof corosync)")
        add_lvm(nodes)
        yield nodes


def migrate_running_container(source, target, root, data):
    here, there = Ct(source, 100), Ct(target, 100)
    here.create(
        "--unprivileged", "1", "--mp0", f"{data}:0.02,mp=/data", "--start", "1", rootfs=f"{root}:0.05"
    )
    here.sh("echo root > /file; echo data > /data/file; chown 7 /data/file")
    sh(source, f"pct migrate 100 {target.name} --restart 1")
    assert there.sh("cat /file /data/file; stat -c %u /file /data/file").split() == ["root", "data", "0", "7"]
    there.pct("stop")


def test_lvm_container_migrates_with_a_thin_and_a_thick_volume(lvm_nodes):
    n1, n2 = lvm_nodes
    sh(n1, "pvesm set thick --content images,rootdir; pvesm set thin --content images,rootdir")
    migrate_running_container(n1, n2, "thin", "thick")
    assert [sh(node, "lvs -o lv_name").count("vm-100-") for node in (n1, n2)] == [0, 2]


def test_lvm_replica_of_a_thick_volume_is_updated_and_reversed(lvm_nodes):
    def write(node, letter, mib):
        requests = (f"write -P {ord(letter)} {mib}M 1M", "flush")
        node.run(["qm", "monitor", "101"], input="".join(f'qemu-io drive-virtio0 "{r}"\n' for r in requests))

    def letters(node, volume=DISK):
        assert not sh(node, f"find /dev -path /dev/{volume}"), "an unused thick volume must be inactive"
        read = f"tr -d '\\0' < /dev/{volume} | tr -s a-z"
        return sh(node, f"lvchange -ay {volume}; {read}; lvchange -an {volume}")

    n1, n2 = lvm_nodes
    run = "pvesr run --id 101-0 --verbose"
    sh(n1, "qm create 101 --kvm 0 --memory 32 --vga none --freeze 1 --virtio0 thick:0.01 --start 1")
    write(n1, "a", 0)
    sh(n1, f"pvesr create-local-job 101-0 n2; {run}")
    write(n1, "b", 1)
    assert "sent 1.0 MiB" in sh(n1, run)
    assert letters(n2) == "ab"

    write(n1, "x", 2)
    sh(n1, "qm stop 101; mv /etc/pve/local/qemu-server/101.conf /etc/pve/nodes/n2/qemu-server/")
    sh(n2, "qm start 101")
    write(n2, "c", 3)
    sh(n2, f"{run}; qm stop 101")
    lost = sh(n1, "pvesr lost").split()[-1].replace("thick:", "local/")
    assert (letters(n1), letters(n1, lost)) == ("abc", "abx")


def test_zfs_container_migrates_with_two_datasets(laboratories):
    with pair(laboratories, kernel="qemu", zfs=True) as nodes:
        for node in nodes:  # lxc.service is masked in the lab
            sh(node, "/usr/libexec/lxc/lxc-apparmor-load")
        add_zfs(*nodes)
        migrate_running_container(*nodes, "zfs", "zfs")
        assert [sh(node, "zfs list -t all -o name").count("subvol-100-") for node in nodes] == [0, 2]
