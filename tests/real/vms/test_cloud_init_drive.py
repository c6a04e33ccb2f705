"""The cloud-init drive of a VM on a real QEMU: a missing volume, and an update while the VM runs."""

import re

import pytest

from quorate.guests.qemu.qmp.monitor import human_command
from tests.real.vms import support_vm

pytestmark = pytest.mark.real

api, vm = support_vm.api, support_vm.vm  # fixtures


@pytest.mark.parametrize("state", ["stopped", "hibernated"])
def test_start_creates_a_missing_volume(vm, state):
    vm.call("PUT", "config", ide2="disks:cloudinit", ciuser="bob")
    vm.enter(state)
    volume = vm.disks / "images/100/vm-100-cloudinit.qcow2"
    volume.unlink()
    vm.call("POST", "status/start")
    assert vm.state == "running"
    assert b"user: bob\n" in volume.read_bytes()


def test_update_of_a_running_vm_writes_the_pending_changes(vm):
    vm.call("PUT", "config", ide2="disks:cloudinit", ciuser="bob")
    vm.call("POST", "status/start")
    vm.call("PUT", "config", ciuser="eve")
    assert vm.call("GET", "cloudinit") == [{"key": "ciuser", "value": "bob", "pending": "eve"}]
    vm.call("PUT", "cloudinit")
    assert vm.call("GET", "cloudinit") == [{"key": "ciuser", "value": "eve"}]
    assert re.search(r"ide2.*vm-100-cloudinit", human_command(vm.host.settings, 100, "info block"))
