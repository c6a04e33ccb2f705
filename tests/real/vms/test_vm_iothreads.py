"""Disks with ``iothread=1`` through the operations on a running VM; they get threads from QEMU 10.0 on."""

import pytest

from quorate.guests.qemu.hardware.disks import SAFE_IOTHREADS
from quorate.guests.qemu.host.installed import qemu_version
from quorate.guests.qemu.qmp.monitor import ask
from tests.real.vms.support_vm import VMID, api as api, vm as vm

pytestmark = [pytest.mark.real, pytest.mark.long]


def test_disks_with_iothreads_are_snapshotted_moved_resized_and_cloned(vm):
    settings = vm.host.settings
    settings.at("/usr").symlink_to("/usr")
    disks = dict.fromkeys(("scsi0", "virtio1"), "spare:0.01,format=qcow2,iothread=1")
    vm.call("PUT", "config", scsihw="virtio-scsi-single", **disks)
    vm.enter("running")
    vm.call("PUT", "config", scsi1=disks["scsi0"])
    threads = {thread["id"] for thread in ask(settings, VMID, "query-iothreads")}
    expected = {"iothread-virtioscsi0", "iothread-virtioscsi1", "iothread-virtio1"}
    assert threads == (expected if qemu_version(vm.host) >= SAFE_IOTHREADS else set())
    vm.call("POST", "snapshot", snapname="first", vmstate="1")
    vm.call("POST", "snapshot/first/rollback")
    vm.call("DELETE", "snapshot/first")
    for key in disks:
        vm.call("PUT", "resize", disk=key, size="+1M")
        vm.call("POST", "move_disk", disk=key, storage="spare", format="raw", delete="1")
        assert ".raw," in vm.config.current.values[key]
    vm.call("POST", "clone", newid="101", storage="spare")
    assert vm.state == "running"
