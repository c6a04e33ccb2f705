"""Migration between two nodes with their own kernel: local thin volumes, and LVM on a shared LUN."""

from __future__ import annotations

import itertools

import pytest

from lab import wait_for
from tests.lab.storage.support_moves import (
    MIB,
    ODD_SIZE,
    TASK_SECONDS,
    MovingVM,
    active_lvs,
    add_lvm,
    add_shared_lvm,
    sh,
)
from tests.lab.vms.support_counting import left_behind

pytestmark = [pytest.mark.long, pytest.mark.timeout(7200)]
ONLINE = ("--online", "--with-local-disks")
EMULATED = {"kvm": 0, "cpu": "qemu64"}
ROUNDED_SIZE = 52 * MIB
vmids = itertools.count(100)


@pytest.fixture(scope="module")
def nodes(laboratories):
    with laboratories.cluster(nodes=2, kernel="uml", token=None) as lab:
        add_lvm(lab.nodes)
        add_shared_lvm(lab.nodes)
        yield lab.nodes


@pytest.fixture
def vm(nodes, allow_warnings):
    allow_warnings("space of storage")  # a busy machine answers late
    vm = MovingVM(nodes, next(vmids))
    yield vm
    vm.discard()


def guest_lvs(node, vm):
    return [name for name in sh(node, "lvs --noheadings -o lv_name local").split() if f"-{vm.vmid}-" in name]


def test_thin_volume_stays_thin_online_and_offline(vm, nodes):
    n1, n2 = nodes
    vm.define(n1, **EMULATED)
    vm.start(n1)
    vm.migrate(n1, n2, *ONLINE, "--targetstorage", "thin")
    vm.check(n2, "thin", size=ODD_SIZE)
    vm.migrate(n2, n1, *ONLINE, "--migration_type", "tls")
    vm.check(n1, "thin", size=ODD_SIZE)
    assert guest_lvs(n2, vm) == []
    vm.qm(n1, "stop")
    vm.migrate(n1, n2)
    assert guest_lvs(n1, vm) == []
    vm.start(n2)
    vm.check(n2, "thin", size=ROUNDED_SIZE)
    vm.qm(n2, "stop")
    vm.qm(n2, "snapshot", "cold")
    assert "non-migratable snapshot exists" in vm.qm(n2, "migrate", n1.name, check=False)


def test_shared_volume_is_active_only_where_the_guest_runs(vm, nodes, allow_warnings):
    allow_warnings("qmigrate")
    n1, n2 = nodes
    vm.define(n1, **EMULATED)
    vm.start(n1)
    vm.move(n1, "san")
    vm.migrate(n1, n2, "--online")
    vm.check(n2, "san", size=ODD_SIZE, thin=False)
    assert (active_lvs(n1, "san"), active_lvs(n2, "san")) == ([], [f"vm--{vm.vmid}--disk--0"])

    with n2.start_process(["qm", "migrate", str(vm.vmid), n1.name, "--online", "--bwlimit", "1"]) as task:
        assert any("starting online/live migration" in line for line in task.stdout)
        assert active_lvs(n1, "san") != []
        sh(n1, f"kill -9 $(cat /run/qemu-server/{vm.vmid}.pid)")
        assert task.wait(TASK_SECONDS) != 0
    wait_for(lambda: not left_behind(n1, vm.vmid), timeout=TASK_SECONDS, what="the target to clean up")
    assert active_lvs(n1, "san") == []

    vm.move(n2, "thin")
    vm.check(n2, "thin", size=ODD_SIZE)
    assert active_lvs(n2, "san") == []
