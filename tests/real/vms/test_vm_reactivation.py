"""The disks of a paused VM after a real QEMU has sent its memory, and storages that a start must mount."""

from __future__ import annotations

import subprocess
from contextlib import closing
from types import SimpleNamespace

import pytest

from lab.waiting import wait_for
from quorate.guests.core.errors import GuestError
from quorate.guests.migration.vm.target import Destination
from quorate.guests.qemu.qmp.monitor import Monitor, MonitorError, ask, state_of
from quorate.guests.qemu.run.launch import launch
from quorate.guests.qemu.run.run_state import reactivate_disks
from quorate.storage.storages import Storages
from tests.real.vms.support_qemu10 import qemu_release as qemu_release, qemu_suite as qemu_suite
from tests.real.vms.support_vm import api as api, vm as vm
from tests.support.guests.qemu_host import CONF, VMID, host as host, pytestmark as pytestmark


def has_writer(host, volume):
    info = subprocess.run(["qemu-img", "info", Storages(host).path(volume)], capture_output=True, check=False)
    return b'Failed to get shared "write" lock' in info.stderr


def start_and_send_memory(host):
    storages = Storages(host)
    qcow2, raw = (storages.allocate("local", VMID, 1 << 20, format=form) for form in ("qcow2", "raw"))
    conf = {**CONF, "freeze": "1", "virtio0": qcow2, "scsi0": raw, "ide2": "none,media=cdrom", "bios": "ovmf"}
    launch(host, VMID, conf)
    ask(host.settings, VMID, "migrate", {"uri": "exec:cat > /dev/null"})
    wait_for(lambda: state_of(host.settings, VMID) == "postmigrate", what="the migration", timeout=60)
    assert not has_writer(host, qcow2)
    return qcow2


def test_reactivated_disks_are_locked_and_writable_while_guest_stays_paused(host):
    qcow2 = start_and_send_memory(host)
    registers = {"command-line": "info registers"}
    with Monitor(host.settings, VMID) as monitor:
        before = monitor.execute("human-monitor-command", registers)
        for _ in range(2):
            reactivate_disks(monitor, host.settings, VMID)
        assert has_writer(host, qcow2)
        monitor.execute("blockdev-snapshot-internal-sync", {"device": "drive-virtio0", "name": "a"})
        monitor.execute("block_resize", {"device": "drive-scsi0", "size": 2 << 20})
        assert monitor.execute("human-monitor-command", registers) == before
        assert monitor.execute("query-block-exports") == []
        monitor.execute("cont")


def test_reactivation_fails_while_another_process_writes_to_the_disk(host):
    qcow2 = start_and_send_memory(host)
    argv = ["qemu-io", Storages(host).path(qcow2)]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
        assert other.stdout.read(8) == b"qemu-io>"
        with Monitor(host.settings, VMID) as monitor, pytest.raises(MonitorError, match=r"virtio0|lock"):
            reactivate_disks(monitor, host.settings, VMID)
    with Monitor(host.settings, VMID) as monitor:
        reactivate_disks(monitor, host.settings, VMID)
    assert has_writer(host, qcow2)


def arrive_paused(vm):
    settings = vm.host.settings
    vm.enter("paused")
    vm.call("POST", "snapshot", snapname="before")
    ask(settings, VMID, "migrate", {"uri": "exec:cat > /run/memory"})
    vm.wait_for_state("postmigrate")
    vm.call("POST", "snapshot", snapname="sent")
    vm.kill()
    launch(vm.host, VMID, vm.config.current.values, incoming="defer")
    ask(settings, VMID, "migrate-incoming", {"uri": "exec:cat /run/memory"})
    vm.wait_for_state("paused")


def test_target_locks_the_disks_of_a_paused_vm_once_it_owns_it(qemu_release, vm, monkeypatch):
    arrive_paused(vm)
    monkeypatch.setattr(Destination, "_known", SimpleNamespace(was_paused=True))
    with closing(Destination(vm.host, VMID)) as target:
        assert target.cont()
    assert has_writer(vm.host, vm.config.current.values["virtio0"].partition(",")[0])
    assert (vm.state, vm.times_resumed()) == ("paused", 0)


def test_snapshots_work_on_a_vm_that_arrived_paused(qemu_release, vm):
    arrive_paused(vm)
    vm.call("DELETE", "snapshot/before")
    vm.call("POST", "snapshot", snapname="after")
    assert (vm.state, vm.times_resumed()) == ("paused", 0)
    vm.call("POST", "status/resume")
    assert vm.state == "running"


@pytest.mark.parametrize("key", ["scsi0", "efidisk0", "tpmstate0"])
def test_incoming_vm_activates_the_storage_of_each_volume(host, monkeypatch, key):
    config = "dir: share\n\tpath /run/share\n\tcontent images\n\tis_mountpoint 1\n"
    monkeypatch.setattr(type(host.cfs), "read", lambda _cfs, _path: config.encode())
    with pytest.raises(GuestError, match="unable to activate storage 'share'"):
        launch(host, VMID, {**CONF, key: "share:100/vm-100-disk-0.raw"}, incoming="defer")
