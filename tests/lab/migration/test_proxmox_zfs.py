"""Guests on ZFS move to a stand-in for Proxmox VE, and take their replication jobs along."""

import pytest

from tests.lab.containers.support_running_containers import Ct
from tests.lab.migration.support_proxmox import disguise
from tests.lab.replication.support_replication import sh
from tests.lab.storage.support_moves import add_zfs
from tests.lab.storage.support_pairs import pair

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

DISK = "/dev/zvol/tank/vm-100-disk-"


@pytest.fixture(scope="module")
def nodes(laboratories):
    with pair(laboratories, kernel="qemu", zfs=True) as nodes:
        add_zfs(*nodes)
        disguise(nodes[1])
        yield nodes


def write(node, disk, text):
    sh(node, f"udevadm settle; echo {text} | dd of={DISK}{disk} conv=fsync,nocreat")


def read(node):
    return sh(node, f"udevadm settle; cat {DISK}? | tr -d '\\0'").split()


def test_vm_moves_onto_its_replica_and_the_job_continues_in_reverse(nodes, allow_warnings):
    allow_warnings(":qmigrate:")
    n1, n2 = nodes
    sh(n1, "qm create 100 --scsi0 zfs:0.01 --scsi1 zfs:0.01,replicate=0")
    write(n1, 0, "one")
    write(n1, 1, "extra")
    sh(n1, "pvesr create-local-job 100-0 n2 --schedule '*:*:0/10' --max_loss 60")
    refusal = sh(n1, "qm migrate 100 n2", fails=True)
    assert "pvesr update 100-0 --delete max_loss" in refusal
    assert "pvesr update 100-0 --schedule minutely" in refusal
    sh(n1, "pvesr update 100-0 --delete max_loss --schedule minutely; pvesr run --id 100-0")
    write(n1, 0, "two")

    log = sh(n1, "qm migrate 100 n2")
    assert ("incremental sync" in log, "as zfs" in log, "WARN" in log) == (True, True, False), log
    assert (read(n1), read(n2)) == (["two"], ["two", "extra"])
    assert [line.split()[1] for line in n2.read_file("/run/stand-in.log").splitlines()[-2:]] == [
        "set-state",
        "unlock",
    ]
    assert "__migration__" not in sh(n2, "zfs list -t snapshot")
    assert sh(n1, "find /etc/pve/nodes -path '*/replicas/*'") == ""

    write(n2, 0, "three")
    log = sh(n2, "/usr/bin/pvesr run --id 100-0 --verbose")
    assert ("incremental sync" in log, "never replicated" in log) == (True, False), log
    assert read(n1) == ["three"]


def test_container_moves_with_a_job_that_has_not_run_yet(nodes):
    n1, n2 = nodes
    Ct(n1, 200).create(rootfs="zfs:0.05")
    sh(n1, "echo data > /tank/subvol-200-disk-0/file; pvesr create-local-job 200-0 n2; pct migrate 200 n2")
    assert sh(n2, "zfs mount -a; cat /tank/subvol-200-disk-0/file") == "data\n"
    assert "target n1" in n2.read_file("/etc/pve/replication.cfg").partition("200-0")[2]
