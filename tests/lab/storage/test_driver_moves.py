"""Disks move and migrate between the storage types that need no kernel of their own: dir, btrfs and rbd."""

from __future__ import annotations

import itertools

import pytest

from lab.guests.checking_guest import NO_KVM, check_disks, kvm_runs_guest
from tests.lab.storage.support_moves import MIB, ODD_SIZE, MovingVM, add_btrfs, add_rbd, listed, sh

pytestmark = pytest.mark.timeout(1800)
long = pytest.mark.long
ONLINE = ("--online", "--with-local-disks")
vmids = itertools.count(100)


@pytest.fixture(scope="module")
def nodes(laboratories):
    with laboratories.cluster(nodes=2, token=None, ceph=True) as lab:
        add_btrfs(lab.nodes)
        add_rbd(lab.nodes[0])
        yield lab.nodes


@pytest.fixture
def vm(nodes, allow_warnings):
    if not kvm_runs_guest():
        pytest.skip(NO_KVM)
    allow_warnings("space of storage")  # a busy machine answers late, and this Ceph has no manager
    vm = MovingVM(nodes, next(vmids))
    yield vm
    vm.discard()


def digest(node, volume, size):
    """Hash the start of a volume as the guest sees it."""
    script = (
        f'qemu-img convert -U -O raw "$(pvesm path {volume})" /tmp/copy; head -c {size} /tmp/copy | md5sum'
    )
    return sh(node, script)


def test_running_guest_keeps_data_and_disk_size_through_moves_and_migrations(vm, nodes):
    n1, n2 = nodes
    vm.define(n1)
    vm.start(n1)
    vm.move(n1, "rbd")
    vm.check(n1, "rbd", size=ODD_SIZE)
    vm.migrate(n1, n2, "--online")
    vm.move(n2, "btrfs")
    vm.check(n2, "btrfs", size=ODD_SIZE)
    vm.migrate(n2, n1, *ONLINE, "--targetstorage", "rbd")
    vm.check(n1, "rbd", size=ODD_SIZE)
    vm.qm(n1, "disk resize", "virtio0", "60M")
    assert vm.visible_size(n1) == 60 * MIB
    assert [*listed(n1, "rbd", vm.vmid)] == [vm.volume(n1)]
    assert listed(n2, "btrfs", vm.vmid) == {}


@long
def test_stopped_guest_keeps_its_data_between_every_two_types(vm, nodes):
    n1, n2 = nodes
    vm.define(n1)
    vm.start(n1)
    vm.qm(n1, "stop")
    step = check_disks(vm.read_disks(n1), acknowledged=vm.acknowledged())
    for storage in ("btrfs", "rbd", "btrfs", "local", "rbd"):
        vm.move(n1, storage)
    vm.move(n1, "local", "--format", "qcow2")
    for source, target, storage in ((n1, n2, "btrfs"), (n2, n1, "local"), (n1, n2, "rbd")):
        vm.migrate(source, target, "--targetstorage", storage)
    assert check_disks(vm.read_disks(n2)) == step
    vm.start(n2)
    vm.check(n2, "rbd", size=50 * MIB)


@long
@pytest.mark.parametrize("online", [True, False])
def test_efi_cloud_init_and_unused_volumes_are_converted(vm, nodes, online):
    n1, n2 = nodes
    disks = (
        "--efidisk0 local:1,efitype=4m,format=qcow2 --ide2 local:cloudinit --scsi1 local:0.01,format=qcow2"
    )
    sh(n1, f"qm create {vm.vmid} --memory 64 --vga none --kvm 0 --freeze 1 --bios ovmf {disks}")
    sh(n1, f"qemu-io -c 'write -P 7 0 1M' $(pvesm path {vm.volume(n1, 'scsi1')})")
    vm.qm(n1, "set", "--delete", "scsi1")
    sizes = {"efidisk0": 528 << 10, "unused0": 2 * MIB}
    before = {key: digest(n1, vm.volume(n1, key), size) for key, size in sizes.items()}
    if online:
        vm.qm(n1, "start")
    vm.migrate(n1, n2, "--targetstorage", "rbd", *(ONLINE if online else ()))
    assert vm.config(n2)["ide2"] == f"rbd:vm-{vm.vmid}-cloudinit,media=cdrom"
    assert "size=1M" in vm.config(n2)["efidisk0"]
    for key in (*sizes, "ide2"):
        vm.move(n2, "local", "--format", "qcow2", key=key)
    assert vm.volume(n2, "ide2") == f"local:{vm.vmid}/vm-{vm.vmid}-cloudinit.qcow2"
    assert "size=528K" in vm.config(n2)["efidisk0"]
    assert {key: digest(n2, vm.volume(n2, key), size) for key, size in sizes.items()} == before
    assert listed(n2, "rbd", vm.vmid) == {}
    vm.qm(n2, "cloudinit update" if online else "start")


@long
def test_snapshots_and_ram_travel_between_btrfs_or_the_migration_is_refused(vm, nodes):
    n1, n2 = nodes
    vm.define(n1, "btrfs")
    vm.start(n1)
    vm.qm(n1, "snapshot", "warm", "--vmstate", "1")
    assert "migrate it offline" in vm.qm(n1, "migrate", n2.name, *ONLINE, check=False)
    vm.qm(n1, "stop")
    refusal = vm.qm(n1, "migrate", n2.name, "--targetstorage", "rbd", check=False)
    assert "its snapshots cannot be copied to storage 'rbd'" in refusal
    assert "starting migration" not in refusal
    vm.migrate(n1, n2)
    assert listed(n1, "btrfs", vm.vmid) == {}
    vm.forget_reports()
    vm.qm(n2, "rollback", "warm")
    vm.check(n2, "btrfs", size=ODD_SIZE)


@long
def test_template_migrates_once_it_has_no_linked_clone(vm, nodes):
    n1, n2 = nodes
    vm.define(n1)
    vm.qm(n1, "template")
    vm.qm(n1, "clone", "900")
    assert "referenced by linked clone(s)" in vm.qm(n1, "migrate", n2.name, check=False)
    assert "it is a clone of" in sh(n1, "qm migrate 900 n2 2>&1 || true")
    sh(n1, "qm disk move 900 virtio0 btrfs --delete 1; qm destroy 900")
    vm.migrate(n1, n2, "--targetstorage", "btrfs")
    vm.move(n2, "rbd")
    assert vm.volume(n2) == f"rbd:base-{vm.vmid}-disk-0"
    vm.qm(n2, "clone", "900")
    assert f"rbd:base-{vm.vmid}-disk-0/vm-900-disk-0" in sh(n2, "qm config 900; qm destroy 900")


@long
def test_failed_migration_leaves_no_copy_on_shared_storage(vm, nodes, allow_warnings):
    """The target lacks the bridge, so its QEMU cannot start after one disk was copied and one allocated."""
    allow_warnings("qmigrate")
    n1, n2 = nodes
    sh(n1, "ip link add only1 type bridge")
    vm.define(n1, net0="virtio,bridge=only1", scsi0="local:0.01,ro=1")
    vm.start(n1)
    before = vm.config(n1)
    log = vm.qm(n1, "migrate", n2.name, *ONLINE, "--targetstorage", "rbd", check=False)
    assert "bridge 'only1' does not exist" in log
    assert f"is 'rbd:vm-{vm.vmid}-disk-1' on the target" in log
    assert vm.config(n1) == before
    assert listed(n1, "rbd", vm.vmid) == {}
    vm.verify(n1)
