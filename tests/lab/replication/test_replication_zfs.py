"""Replication by ZFS snapshots between two emulated nodes."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

from lab.guests.debian_container import ensure_busybox_template
from lab.roots.layer import HA_DAEMONS
from tests.lab.containers.support_running_containers import BUSYBOX, Ct, upload_template
from tests.lab.replication.support_replication import ReplicatedVM, is_confirmed, sh
from tests.lab.storage.support_moves import add_zfs

pytestmark = [pytest.mark.long, pytest.mark.timeout(7200)]


@pytest.fixture(scope="module")
def nodes(laboratories):
    with laboratories.cluster(nodes=2, kernel="qemu", zfs=True, token=None) as lab:
        for node in lab.nodes:  # they only cost time here, whereas pvedaemon's fork server saves it
            node.systemctl("stop", "pvestatd", "pveproxy", "pve-firewall", "pvescheduler", *HA_DAEMONS)
        add_zfs(*lab.nodes)
        yield lab.nodes


def replicate(node, vmid):
    return sh(node, f"pvesr run --id {vmid}-0 --verbose")


def fail_over(config, source, target):
    directory = config.partition("/")[0]
    sh(target, f"mkdir -p /etc/pve/local/{directory}")
    sh(target, f"mv /etc/pve/nodes/{source.name}/{config} /etc/pve/local/{config}")


def assert_reversed(log):
    assert "incremental sync" in log
    assert "never replicated: keeping them in 'zfs:" in log


def replicate_zvol(first, second):
    dataset = "tank/vm-102-disk-0"

    def write(node, text, mib):
        sh(
            node,
            f"udevadm settle; echo {text} | dd of=/dev/zvol/{dataset} bs=1M seek={mib} conv=fsync,nocreat",
        )

    def read(node, dataset=dataset):
        return sh(node, f"udevadm settle; cat /dev/zvol/{dataset} | tr -d '\\0'").split()

    sh(first, "qm create 102 --scsi0 zfs:0.01")
    write(first, "one", 0)
    assert "full sync" in replicate(first, 102)
    sh(first, f"zfs snapshot {dataset}@between")
    write(first, "two", 1)
    assert "incremental sync" in replicate(first, 102)
    assert read(second) == ["one", "two"]

    sh(first, f"zfs snapshot {dataset}@foreign")
    assert is_confirmed(first, "102-0")
    sh(first, f"zfs destroy {dataset}@foreign")
    write(first, "lost", 2)
    assert not is_confirmed(first, "102-0")  # the write is only in the intent log
    sh(first, "zpool sync")
    fail_over("qemu-server/102.conf", first, second)
    write(second, "three", 3)
    assert_reversed(replicate(second, 102))
    assert read(first, "tank/vm-102-lost-*-disk-0") == ["one", "two", "lost"]
    for node in (first, second):
        assert read(node) == ["one", "two", "three"]
        names = sh(node, f"zfs list -H -t snapshot -s createtxg -o name {dataset}").split()
        assert [name.partition("@")[2][:12] for name in names] == ["between", "__replicate_"]


def replicate_container(first, second):
    dataset = "tank/subvol-101-disk-0"
    mount = f"mountpoint -q /{dataset} || zfs mount {dataset}; cd /{dataset}"
    upload_template(first, ensure_busybox_template(), BUSYBOX)
    Ct(first, 101).create("--unprivileged", "1", rootfs="zfs:0.05")
    sh(first, f"{mount}; echo one > file; chown --reference . file")
    assert "full sync" in replicate(first, 101)

    sh(first, f"{mount}; echo lost | tee file lost; zpool sync")
    fail_over("lxc/101.conf", first, second)
    there = Ct(second, 101)
    there.pct("start")
    there.sh("echo two >> /file")
    assert_reversed(replicate(second, 101))
    assert sh(first, f"{mount}; cat file; [ ! -e lost ]").split() == ["one", "two"]
    there.pct("stop")


def test_zvol_and_container_are_sent_incrementally_and_in_reverse_after_a_failover(nodes, allow_warnings):
    """Every command takes many seconds here, so this uses few and keeps both nodes busy."""
    allow_warnings("space of storage")
    n1, n2 = nodes
    jobs = "local: 101-0\n\ttarget n1\n\tsource n2\n\nlocal: 102-0\n\ttarget n2\n\tsource n1\n"
    n1.write_file("/etc/pve/replication.cfg", jobs)
    with ThreadPoolExecutor() as pool:
        flows = [pool.submit(replicate_zvol, n1, n2), pool.submit(replicate_container, n2, n1)]
    n1.write_file("/etc/pve/replication.cfg", "")
    for flow in flows:
        flow.result()


def test_linked_clone_migrates_with_the_writes_that_the_host_made(nodes, allow_warnings):
    allow_warnings("space of storage")
    n1, n2 = nodes
    device = "/dev/zvol/tank/vm-104-disk-0"
    sh(n1, "qm create 103 --scsi0 zfs:0.004; qm template 103; qm clone 103 104")
    assert "is a linked clone" in sh(n1, "pvesr create-local-job 104-0 n2 --schedule yearly")
    replicate(n1, 104)
    sh(n1, f"udevadm settle; echo repaired | dd of={device} conv=fsync,nocreat; qm migrate 104 n2")
    assert sh(n2, f"udevadm settle; tr -d '\\0' < {device}").split() == ["repaired"]
    n1.write_file("/etc/pve/replication.cfg", "")


def test_encrypted_volumes_are_refused_with_the_reason_or_moved_by_files(nodes, allow_warnings):
    allow_warnings("space of storage")
    n1, n2 = nodes
    key = "-o encryption=on -o keyformat=passphrase -o pbkdf2iters=100000 -o keylocation=file:///root/key"
    for node in nodes:
        sh(node, f"echo passphrase > /root/key; zfs create {key} tank/secret")
    sh(n1, "pvesm add zfspool secret --pool tank/secret; qm create 105 --scsi0 secret:0.004")
    assert "encrypted" in sh(n1, "pvesr create-local-job 105-0 n2", fails=True)

    upload_template(n1, ensure_busybox_template(), BUSYBOX)
    Ct(n1, 106).create("--unprivileged", "1", rootfs="secret:0.05")
    file = "/tank/secret/subvol-106-disk-0/file"
    sh(n1, f"echo kept > {file}; pct migrate 106 n2")
    assert sh(n2, f"cat {file}").split() == ["kept"]


def test_replica_is_one_state_after_a_failover_in_the_middle_of_a_run(nodes, allow_warnings):
    allow_warnings("space of storage")  # a busy machine answers late
    n1, n2 = nodes
    for node in nodes:
        node.systemctl("start", "pvescheduler")
    vm = ReplicatedVM(nodes, 100, "zfs", kvm=1, cpu="x86-64-v2-AES")
    step = vm.first_copy_and_increment(n1, n2)
    vm.fail_over_during_a_run(n1, n2, step)
    sh(n2, "systemctl stop pvescheduler; qm rollback 100 first")
    assert "needed by replication job '100-0'" in sh(n2, "qm delsnapshot 100 first", fails=True)
    vm.roll_back(n2, n1)
    n2.systemctl("start", "pvescheduler")
    vm.remove_job(n2, n1)
