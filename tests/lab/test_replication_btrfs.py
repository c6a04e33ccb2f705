"""Replication by btrfs snapshots between two nodes."""

from __future__ import annotations

import pytest

from lab.btrfs import mount_btrfs
from lab.debian_container import ensure_busybox_template
from tests.lab.support_replication import ReplicatedVM, sh, snapshots, wait_for_replica
from tests.lab.support_running_containers import BUSYBOX, Ct, upload_template

pytestmark = pytest.mark.timeout(1800)


@pytest.fixture(scope="module")
def nodes(laboratories):
    with laboratories.cluster(nodes=2, token=None) as lab:
        for node in lab.nodes:
            mount_btrfs(node, "/mnt/btrfs")
        sh(lab.nodes[0], "pvesm add btrfs btrfs --path /mnt/btrfs --content images,rootdir")
        yield lab.nodes


def test_replica_is_one_state_after_a_failover_in_the_middle_of_a_run(nodes):
    n1, n2 = nodes
    vm = ReplicatedVM(nodes, 100, "btrfs", kvm=0, cpu="qemu64")
    step = vm.first_copy_and_increment(n1, n2)
    vm.fail_over_during_a_run(n1, n2, step)
    assert [name for name in snapshots(n1, vm.disks[0]) if name.startswith("__lost_100-0_")]
    vm.roll_back(n2, n1)
    vm.remove_job(n2, n1)


@pytest.mark.long
def test_container_is_replicated_while_it_runs_and_starts_from_the_replica(nodes):
    n1, n2 = nodes
    upload_template(n1, ensure_busybox_template(), BUSYBOX)
    here = Ct(n1, 101).create("--unprivileged", "1", "--mp0", "btrfs:0.02,mp=/data", rootfs="btrfs:0")
    here.pct("start")
    sh(n1, "pvesr create-local-job 101-0 n2 --schedule yearly")
    wait_for_replica(n1, 101, n2)
    here.sh("echo tree > /file; echo image > /data/file")
    assert "full sync" not in sh(n1, "pvesr run --id 101-0 --verbose")
    here.sh("echo lost > /file")
    here.pct("stop")

    sh(n2, "mkdir -p /etc/pve/local/lxc; mv /etc/pve/nodes/n1/lxc/101.conf /etc/pve/local/lxc/")
    there = Ct(n2, 101)
    there.pct("start")
    assert there.sh("cat /file /data/file; stat -c %u /file").split() == ["tree", "image", "0"]
    there.pct("stop")
