"""The life of a VM on each storage type, on its real tools. The cases are in `support_node_vm_life`."""

import json

import pytest

from lab.guests.checking_guest import NO_KVM, kvm_runs_guest
from lab.guests.checking_vm import CheckingVM
from tests.lab.storage.support_vm_life import (
    CASES,
    VmLife,
    add_local_storages,
    add_rbd,
    add_shares,
    add_zfs,
    add_zfs_directory,
    install_swtpm,
    prepare,
)


@pytest.fixture(scope="module")
def namespace_node(laboratories):
    with laboratories.lab(nodes=1, ceph=True, daemons=False) as lab:
        prepare(lab.nodes[0])
        add_rbd(lab.nodes[0])
        yield lab.nodes[0]


@pytest.fixture(scope="module")
def uml_node(laboratories):
    with laboratories.lab(nodes=1, kernel="uml", ceph=True, daemons=False) as lab:
        prepare(lab.nodes[0])
        install_swtpm(lab.nodes[0])
        add_local_storages(lab.nodes[0])
        yield lab.nodes[0]


@pytest.fixture(scope="module")
def zfs_node(laboratories):
    with laboratories.lab(nodes=1, kernel="qemu", zfs=True, daemons=False) as lab:
        install_swtpm(lab.nodes[0])
        prepare(lab.nodes[0])
        add_zfs(lab.nodes[0])
        yield lab.nodes[0]


@pytest.fixture(scope="module")
def share_node(laboratories):
    with laboratories.lab(nodes=1, kernel="uml", packages=["samba", "cifs-utils"], daemons=False) as lab:
        prepare(lab.nodes[0])
        add_shares(lab.nodes[0])
        yield lab.nodes[0]


def add_directory(node):
    node.run(["pvesm", "add", "dir", "dir", "--path", "/srv/dir", "--content", "images"])


STORAGES = {
    "rbd": ("namespace_node", None),
    "btrfs": ("uml_node", None),
    "lvmthin": ("uml_node", None),
    "lvm": ("uml_node", None),
    "krbd": ("uml_node", lambda node: add_rbd(node, "krbd", "--krbd", "1")),
    "zfspool": ("zfs_node", None),
}
"""By the name of the storage, which is also its kind: the node's fixture, and what adds the storage."""
FILE_STORAGES = {
    "zfsdir": ("zfs_node", add_zfs_directory),
    "nfs": ("share_node", None),
    "squashed": ("share_node", None),
    "cifs": ("share_node", None),
    "dir": ("namespace_node", add_directory),
}
"""The same for those that run only the cases that depend on a confined process's rights."""


@pytest.fixture(
    scope="module",
    params=[pytest.param(name, marks=() if name == "rbd" else pytest.mark.long) for name in STORAGES],
)
def life(request):
    yield from serve(request, *STORAGES[request.param])


@pytest.fixture(scope="module", params=FILE_STORAGES)
def file_life(request):
    yield from serve(request, *FILE_STORAGES[request.param])


def serve(request, fixture, add):
    node = request.getfixturevalue(fixture)
    if add is not None:
        add(node)
    with VmLife(node, request.param, request.param) as life:
        yield life


SLOW = ("backups_", "clones_", "confined_", "efi_", "hot_plugged_", "snapshot_of_a_writing_")


@pytest.mark.parametrize(
    "case", [pytest.param(case, marks=pytest.mark.long if case.startswith(SLOW) else ()) for case in CASES]
)
@pytest.mark.timeout(1800)  # the first case also boots its node
def test_vm(life, case, allow_warnings):
    allow_warnings("is not cleaned up yet: trying again")  # it was restarted during its cleanup
    life.run(case)


@pytest.mark.long
@pytest.mark.parametrize("case", [case for case in CASES if case.startswith(("confined_", "backups_"))])
@pytest.mark.timeout(1800)
def test_vm_on_files(file_life, case, allow_warnings):
    allow_warnings("is not cleaned up yet: trying again")
    file_life.run(case)


@pytest.mark.long
def test_memory_of_a_guest_that_keeps_running_is_saved_to_a_volume_of_fixed_size(namespace_node):
    if not kvm_runs_guest():
        pytest.skip(NO_KVM)
    node, vm = namespace_node, CheckingVM([namespace_node], 9110)
    vm.create(node, vmstatestorage="rbd")
    vm.start(node)
    node.run(["qm", "snapshot", "9110", "live", "--vmstate", "1"], timeout=300)
    vm.verify(node)
    node.run(["qm", "stop", "9110"])
    [state] = json.loads(
        node.run(["pvesh", "get", "/nodes/n1/storage/rbd/content", "--output-format=json"]).stdout
    )
    assert state["size"] > 2 * (32 << 20) + (512 << 20), "the guest was paused for the whole copy"
    vm.forget_reports()
    node.run(["qm", "rollback", "9110", "live"], timeout=300)
    vm.verify(node)
    assert vm.reports()[0].passes > 0, "the guest booted instead of resuming"
    node.run(["sh", "-ec", "qm stop 9110; qm destroy 9110"], timeout=300)
