"""Migration between the ZFS pools of two emulated nodes."""

from __future__ import annotations

import pytest

from tests.lab.storage.support_moves import MIB, ODD_SIZE, MovingVM, add_zfs, listed, sh

pytestmark = [pytest.mark.long, pytest.mark.timeout(7200)]
ROUNDED_SIZE = 50 * MIB


@pytest.fixture(scope="module")
def nodes(laboratories):
    with laboratories.cluster(nodes=2, kernel="qemu", zfs=True, token=None) as lab:
        add_zfs(*lab.nodes)
        yield lab.nodes


def test_zvol_migrates_online_and_offline_with_its_snapshots(nodes, allow_warnings):
    allow_warnings("space of storage")  # a busy machine answers late
    n1, n2 = nodes
    vm = MovingVM(nodes, 100)
    vm.define(n1, kvm=1, cpu="x86-64-v2-AES")
    vm.start(n1)
    vm.migrate(n1, n2, "--online", "--with-local-disks", "--targetstorage", "zfs")
    vm.check(n2, "zfs", size=ODD_SIZE)

    vm.qm(n2, "stop")
    vm.qm(n2, "snapshot", "cold")
    zvol = f"tank/{vm.volume(n2).partition(':')[2]}"
    sh(n2, f"zfs snapshot {zvol}@hourly")
    checksum = sh(n2, f"sha256sum < /dev/zvol/{zvol}")
    vm.migrate(n2, n1)
    assert listed(n2, "zfs", vm.vmid) == {}
    assert sh(n1, "zfs list -H -o name -t snapshot").split() == [f"{zvol}@cold", f"{zvol}@hourly"]
    assert sh(n1, f"udevadm settle; sha256sum < /dev/zvol/{zvol}") == checksum

    sh(n1, f"zfs destroy {zvol}@hourly")
    vm.qm(n1, "rollback", "cold")
    acknowledged = vm.acknowledged()
    vm.start(n1)
    assert vm.reports()[0].step > acknowledged
    vm.check(n1, "zfs", size=ROUNDED_SIZE)
