"""A running VM moves between two sites with its memory, or keeps running where it is."""

from __future__ import annotations

from contextlib import contextmanager
from dataclasses import replace

import pytest

from lab import wait_for
from lab.cluster import wait_writable
from lab.guests.checking_guest import kvm_runs_guest
from tests.lab.sites.support_sites import DISK, SiteVM, is_running, pair, sh, wait_status
from tests.lab.storage.support_moves import PACE, TASK_SECONDS
from tests.lab.storage.support_vm_life import install_swtpm

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def lab(laboratories):
    with laboratories.lab(nodes=2) as lab:
        for node in lab.nodes:
            wait_writable(node)
            install_swtpm(node)
            sh(node, "ip link add lan type bridge; ip link set lan up")
        pair(*lab.nodes, "--target-bridge lan")
        yield lab


@contextmanager
def protected(lab, vmid, **options):
    home, away = lab.nodes
    vm = SiteVM(lab.nodes, vmid, kvm=kvm_runs_guest(), pace=replace(PACE, ballast_mib=16))
    vm.boot(home, DISK, f"{DISK},format=qcow2", memory=64, net0="virtio,bridge=lan", **options)
    vm.protect(home, away)
    sh(away, f"qm confinement set {vmid} on")  # its 'args' name files
    yield vm
    for node in lab.nodes:
        sh(node, f"qm stop {vmid} --skiplock 1 || :")


def pid(node, vmid):
    return node.read_file(f"/run/qemu-server/{vmid}.pid")


def has_process(node, vmid):
    """'qm status' does not show a QEMU that waits for a guest."""
    return node.run(["systemctl", "is-active", f"{vmid}.scope"], check=False).returncode == 0


def move(vm, source, target):
    """Check that the guest has continued with its memory and all its writes, and is sent back."""
    passes = vm.reports(source)[-1].passes
    target.run(["truncate", "-s", "0", vm.log])
    sh(target, f"pvesr site takeover {vm.vmid} --online")
    vm.verify(target)
    assert vm.reports(target)[0].passes >= passes > 1
    wait_for(lambda: vm.config(source).get("lock") == "standby", timeout=60, what="the former owner to park")
    assert not has_process(source, vm.vmid)
    source.run(["truncate", "-s", "0", vm.log])
    vm.wait_until_sent(source, vm.acknowledged())
    wait_status(target, vm.vmid, "a good standby", lambda row: row["state"] == "ok")
    assert "lock" not in vm.config(target)


def assert_has_stayed(vm, home, away, before):
    wait_for(lambda: "lock" not in vm.config(home), timeout=120, what="the guest to be unlocked")
    vm.verify(home)
    assert pid(home, vm.vmid) == before
    wait_for(lambda: not has_process(away, vm.vmid), timeout=120, what="the waiting QEMU to be killed")
    assert not vm.reports(away)
    vm.wait_until_sent(away, vm.acknowledged())


def test_vm_moves_there_and_back_with_its_memory_and_by_differences(lab):
    home, away = lab.nodes
    with protected(lab, 100, onboot=1) as vm:
        sh(home, "qm confinement set 100 on")
        move(vm, home, away)
        move(vm, away, home)
        assert vm.config(home)["onboot"] == "1"
        for node in lab.nodes:
            assert "comparing" not in node.journal("pve-sites")
            assert "lost" not in sh(node, "pvesm list local")


def test_vm_keeps_running_if_the_standby_differs_the_link_fails_or_a_service_is_killed(lab, allow_warnings):
    home, away = lab.nodes
    allow_warnings("sitetakeover|pve-sites.service: (Main process|Failed)")
    with protected(lab, 101) as vm:
        before = pid(home, 101)
        sh(away, "qm set 101 --skiplock 1 --memory 96")
        assert "has rejected the guest's state" in sh(away, "pvesr site takeover 101 --online", fails=True)
        assert_has_stayed(vm, home, away, before)
        sh(away, "qm set 101 --skiplock 1 --memory 64")

        def transferred():
            return home.journal("pve-sites").count("guest 101: migration active")

        def cut_link():
            lab.cut(home.name)
            wait_for(lambda: "lock" not in vm.config(home), timeout=120, what="the move to be given up")
            vm.wait_for_progress(home)
            lab.heal()

        kill = "systemctl kill --signal KILL pve-sites"
        sh(home, "qm set 101 --migrate_speed 1")
        for fault in (cut_link, lambda: sh(home, kill), lambda: sh(away, kill)):
            wait_status(away, 101, "a good standby", lambda row: row["state"] == "ok")
            lines = transferred()
            with away.start_process(["pvesr", "site", "takeover", "101", "--online"]) as task:
                wait_for(lambda old=lines: transferred() > old, timeout=60, what="the memory to be sent")
                assert has_process(away, 101)
                assert "is moving between the sites" in sh(away, "qm resume 101 --skiplock 1", fails=True)
                fault()
                assert task.wait(TASK_SECONDS) != 0
            assert_has_stayed(vm, home, away, before)

        sh(home, "qm set 101 --delete migrate_speed")
        wait_status(away, 101, "a good standby", lambda row: row["state"] == "ok")
        move(vm, home, away)


def test_vm_with_uefi_tpm_and_cloud_init_moves_under_ha(lab):
    home, away = lab.nodes
    disks = "--efidisk0 local:1,efitype=4m --tpmstate0 local:1,version=v2.0 --ide2 local:cloudinit"
    sh(home, f"qm create 102 --kvm 0 --memory 128 --machine q35 --bios ovmf --scsi0 {DISK} {disks}")
    sh(home, "qm start 102; ha-manager add vm:102; ha-manager protect 102 --site away")
    wait_for(lambda: "started" in sh(home, "ha-manager status"), timeout=120, what="HA to manage the VM")
    for source, target in ((home, away), (away, home)):
        sh(target, "pvesr site takeover 102 --online")
        assert "qmpstatus: running" in sh(target, "qm status 102 --verbose")
        wait_status(target, 102, "a good standby", lambda row: row["state"] == "ok" and "loss" in row)
        assert not is_running(source, 102)
        assert "lost" not in sh(source, "pvesm list local")
    assert "qmstart" not in sh(away, "cat /var/log/pve/tasks/index | grep :102: || :")
    assert "state started" in home.read_file("/etc/pve/ha/resources.cfg")
