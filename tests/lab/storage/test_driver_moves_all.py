"""A VM that keeps writing moves through every storage type that can allocate disks."""

from __future__ import annotations

import pytest

from lab.cluster import wait_mounted
from tests.lab.storage.support_moves import (
    MIB,
    ODD_SIZE,
    MovingVM,
    active_lvs,
    add_btrfs,
    add_lvm,
    add_rbd,
    add_zfs,
    listed,
    sh,
)

pytestmark = [pytest.mark.long, pytest.mark.timeout(14400)]
TOUR = ("thin", "zfs", "rbd", "thick", "btrfs", "krbd")


@pytest.fixture(scope="module")
def node(laboratories):
    with laboratories.lab(nodes=1, kernel="qemu", zfs=True, ceph=True, memory=3072, daemons=False) as lab:
        (node,) = lab.nodes
        node.systemctl("unmask", "pve-cluster")
        node.systemctl("start", "pve-cluster")
        wait_mounted(node)
        sh(node, "mkdir -p /etc/pve/nodes/n1/qemu-server")
        add_lvm([node])
        add_zfs(node)
        add_btrfs([node])
        add_rbd(node, krbd=True)
        yield node


def test_writing_guest_moves_through_all_types(node):
    vm = MovingVM([node], 100)
    vm.define(node, kvm=1, cpu="x86-64-v2-AES")
    vm.start(node)
    for storage in TOUR:
        vm.move(node, storage)
        vm.check(node, storage, size=ODD_SIZE, thin=storage != "thick")
    vm.move(node, "local", "--format", "qcow2")
    vm.check(node, "local", size=ODD_SIZE)

    vm.qm(node, "stop")
    for storage in reversed(TOUR):
        vm.move(node, storage)
    acknowledged = vm.acknowledged()
    vm.start(node)
    assert vm.reports()[0].step > acknowledged
    vm.check(node, TOUR[0], size=52 * MIB)
    assert [storage for storage in (*TOUR, "local") if listed(node, storage, vm.vmid)] == [TOUR[0]]
    assert [name for name in active_lvs(node, "local") if name.startswith("vm")] == ["vm--100--disk--0"]
    assert sh(node, "ls /sys/bus/rbd/devices") == ""
