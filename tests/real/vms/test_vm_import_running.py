"""Imports from, and reassignment to, a VM on a real QEMU."""

import pytest

from quorate.cfs.client import Cfs
from quorate.guests.qemu.qmp.monitor import human_command
from quorate.schema import ApiError
from tests.real.vms.support_vm import BOOT_SECTOR, VMID, api as api, vm as vm

pytestmark = pytest.mark.real


@pytest.fixture(autouse=True)
def guest_list(api, monkeypatch):
    monkeypatch.setattr(Cfs, "guests", Cfs.guests_fresh)


def test_disk_of_a_running_vm_is_imported_with_what_qemu_has_written(vm):
    vm.enter("running")
    human_command(vm.host.settings, VMID, 'qemu-io drive-virtio0 "write -P 7 1M 4k"')
    vm.api("POST", "/nodes/n1/qemu", vmid="101", scsi0="spare:0,import-from=disks:100/vm-100-disk-0.qcow2")
    copy = vm.host.settings.at("/spare/images/101/vm-101-disk-0.raw").read_bytes()
    assert (copy[:512], copy[1 << 20 :][:4097]) == (BOOT_SECTOR, b"\7" * 4096 + b"\0")
    assert vm.state == "running"
    with pytest.raises(ApiError, match="while VM 100 is running"):
        vm.call("POST", "move_disk", disk="virtio0", **{"target-vmid": "101"})


def test_disk_that_is_reassigned_to_a_running_vm_is_plugged_in(vm):
    vm.enter("prelaunch")
    vm.api("POST", "/nodes/n1/qemu", vmid="101", virtio1="disks:0.001")
    vm.api("POST", "/nodes/n1/qemu/101/move_disk", disk="virtio1", **{"target-vmid": "100"})
    assert vm.config.current.values["virtio1"].startswith("disks:100/vm-100-disk-1.raw")
    assert "vm-100-disk-1.raw" in human_command(vm.host.settings, VMID, "info block")
