"""Backups of a guest that never stops writing, while HA migrates it and recovers it from its replica."""

import pytest

from lab.cluster import form_cluster, wait_writable
from lab.guests.checking_guest import check_disks
from lab.guests.checking_vm import CheckingVM
from lab.guests.ha import MOUNTPOINT, HaCluster
from lab.nodes.bmc import add_fence_devices
from tests.lab.ha.support_ha import NODE_FAILURE
from tests.lab.ha.support_health import sh
from tests.lab.restic.support_restic import (
    FAILED_TASKS,
    NOISE_FILE,
    PACKAGES,
    add_repository,
    backups,
    start_in_background,
    volid_in,
)

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]

NOISE = f"""head -c 4M /dev/urandom > {NOISE_FILE}; chmod 644 {NOISE_FILE}
echo 'qemu-io drive-virtio0 "write -s {NOISE_FILE} 8M 4M"' | qm monitor 100"""
"""Past the guest's part of the disk. Its own data compresses too well to keep a backup busy."""


def restored_step(node, volid):
    """Return the guest's step that the backup holds. Its disks must be exactly those of one moment."""
    sh(node, f"qmrestore {volid} 999 --storage local")
    step = check_disks(CheckingVM([node], 999).read_disks(node))
    sh(node, "qm destroy 999")
    return step


def check_backup(vm, node, expected):
    vm.wait_for_writes([node])
    before = vm.reports(node)[-1].step
    log = sh(node, "vzdump 100 --storage repo")
    after = vm.reports(node)[-1].step
    assert f"virtio0: {expected}" in log, log
    step = restored_step(node, volid_in(log))
    assert before <= step <= after + 1
    return {volid_in(log): step}


def test_backups_are_exact_across_a_power_cut_during_one(laboratories, allow_warnings, tmp_path):
    allow_warnings(f"{NODE_FAILURE}|{FAILED_TASKS}|replication job error")
    with laboratories.lab(nodes=3, packages=PACKAGES) as lab:
        form_cluster(lab, token=None, resting=True)
        (n1, n2, n3), ha = lab.nodes, HaCluster(lab, tmp_path)
        add_fence_devices(lab.record, n1)
        add_repository(n1, "repo", f"{MOUNTPOINT}/repo", "--shared 1")
        vm = ha.add_vm(100, n1, managed=False, virtio0="local:0.0625", virtio1="local:0.0625,format=qcow2")
        sh(n1, "qm start 100; ha-manager protect 100 --nodes n2 --max-loss 10m")
        steps = check_backup(vm, n1, "full") | check_backup(vm, n1, "incremental")
        sh(n1, "ha-manager migrate vm:100 n2 --wait")
        ha.wait_started(vm, n2)
        sh(n2, "pvesr run --id 100-0")
        steps |= check_backup(vm, n2, "incremental")

        sh(n2, NOISE)
        start_in_background(n2, "vzdump 100 --storage repo --bwlimit 1", "virtio0: ")
        n2.boot_after_reset(False)
        n2.power_cut()
        assert vm.wait_for_failover(n2)[0].name == "n1"
        assert backups(n3, vmid=100).keys() == steps.keys()
        steps |= check_backup(vm, n1, "full")
        n2.power_on()
        wait_writable(n2)
        steps |= check_backup(vm, n1, "incremental")
        assert {volid: restored_step(n3, volid) for volid in backups(n3, vmid=100)} == steps
