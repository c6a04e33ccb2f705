"""Incremental backups of a running VM on each type of block storage, and restores to it."""

import re

import pytest

from tests.lab.restic.support_restic import Vm, restic_node, volid_in
from tests.lab.storage.support_vm_life import add_local_storages, add_rbd, add_zfs

pytestmark = [pytest.mark.long, pytest.mark.timeout(2 * 3600)]


def check_storage(node, storage):
    vm = Vm(node, f"{storage}:0.0625")
    vm.request("write -z 0 64M")  # a new volume of thick LVM holds old data
    vm.write_noise(0, 10)
    vm.request("write -P 1 20M 4M")
    vm.back_up("full")
    vm.request("write -P 3 5M 512", "write -z -u 20M 4M", "write -P 4 41M 4k")
    log = vm.sh("vzdump $id --storage repo")
    assert re.search(r"virtio0: incremental, reading (8|12)\.0 MiB", log), (
        log
    )  # not all storages report zeros
    vm.sh(f"qm stop $id; qmrestore {volid_in(log)} 998 --storage {storage}; qm start 998")
    disk = "$(pvesm path $(qm config 998 | grep -oP 'virtio0: \\K[^,]*'))"
    assert "identical" in vm.sh(
        f'qemu-img compare -U -f raw -F raw "{disk}" $model; qm stop 998; qm destroy 998'
    )


def test_lvm_and_btrfs(laboratories):
    with restic_node(laboratories, kernel="uml") as node:
        node.systemctl("stop", "pvestatd", "pve-health")  # their LVM queries would take most of its CPU time
        add_local_storages(node)
        for storage in ("lvmthin", "lvm", "btrfs"):
            check_storage(node, storage)


def test_rbd(laboratories, allow_warnings):
    allow_warnings("space of storage 'rbd'")  # there is no manager
    with restic_node(laboratories, ceph=True) as node:
        add_rbd(node)
        check_storage(node, "rbd")


def test_zfs(laboratories):
    with restic_node(laboratories, kernel="qemu", zfs=True) as node:
        add_zfs(node)
        check_storage(node, "zfspool")
