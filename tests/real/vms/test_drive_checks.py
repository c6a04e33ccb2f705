"""A drive is refused when it is set exactly if a real QEMU cannot start with it."""

import pytest

from quorate.guests.core.errors import GuestError
from quorate.guests.qemu.config.configuration import write_config
from quorate.schema import ApiError
from tests.real.vms.support_vm import VMID, api as api, vm as vm

pytestmark = pytest.mark.long

WORKING = [
    "scsi0: aio=native,cache=directsync",
    "scsi0: aio=threads,cache=writeback,ro=1",
    "scsi0: iops=0,iops_rd=5,iops_wr=5,mbps=1",
    "scsi0: bps_rd=1048576,mbps_rd_max=1,mbps_wr=2",
    "scsi0: iops=10,iops_max=10,iops_max_length=5",
    "scsi0: iops=10,iops_max_length=1",
]
BROKEN = [
    "scsi0: aio=native,cache=writeback",
    "scsi0: iops=10,iops_wr=5",
    "scsi0: bps=1000,mbps_rd=1",
    "scsi0: iops_max=10",
    "scsi0: mbps_wr=2,mbps_wr_max=1",
    "scsi0: iops=10,iops_max_length=5",
    "scsi0: iops=2000000000000000",
    "ide0: ro=1",
    "sata0: ro=1",
]


def succeeds(call, *args, **parameters):
    try:
        call(*args, **parameters)
    except (ApiError, GuestError):
        return False
    return True


@pytest.mark.parametrize("line", WORKING + BROKEN)
def test_setting_a_drive_agrees_with_qemu(vm, line):
    key, options = line.split(": ")
    file = vm.config
    value = f"{file.current.values.pop('virtio0').partition(',')[0]},{options}"
    write_config(vm.host, VMID, file)
    is_accepted = succeeds(vm.call, "PUT", "config", **{key: value})
    file.current.values[key] = value
    write_config(vm.host, VMID, file)
    assert is_accepted == succeeds(vm.call, "POST", "status/start") == (line in WORKING)
