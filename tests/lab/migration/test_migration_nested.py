"""The checking guest migrates under a complete KVM, inside nodes that have their own kernel."""

from __future__ import annotations

import pytest

from lab.guests.checking_guest import Pace
from lab.guests.checking_vm import CheckingVM

pytestmark = [pytest.mark.long, pytest.mark.timeout(7200)]

VMID = "100"
GENTLE = Pace(working_set_mib=2, pages_per_step=64, ticks_per_step=5)
"""The nodes are emulated, and the guest shares their one CPU."""
MIGRATION_SECONDS = 300.0


def test_guest_under_nested_kvm_survives_every_migration_type(new_cluster, allow_warnings):
    allow_warnings("space of storage")  # a busy machine answers late
    source, target = nodes = new_cluster(nodes=2, kernel="qemu", token=None).nodes
    vm = CheckingVM(nodes, int(VMID))
    disks = {"virtio0": "local:0.01", "virtio1": "local:0.01,format=qcow2"}
    vm.create(source, pace=GENTLE, kvm=1, cpu="x86-64-v2-AES", **disks)
    vm.start(source)
    for kind in ("secure", "insecure", "tls"):
        argv = ["qm", "migrate", VMID, target.name, "--online", "--with-local-disks"]
        log = source.run([*argv, "--migration_type", kind], timeout=MIGRATION_SECONDS).stdout
        assert "software emulation" not in log
        vm.verify(target)
        source, target = target, source
