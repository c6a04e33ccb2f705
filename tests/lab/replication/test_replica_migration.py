"""A writing guest migrates to the node that has its replica, and back; the replica is never torn."""

from __future__ import annotations

import itertools
import re
import shlex
import statistics
from dataclasses import replace

import pytest

from lab import wait_for
from lab.guests.checking_guest import check_disks, qemu_arguments
from lab.guests.checking_vm import ROM
from tests.lab.guide import PAGES, perform_and_count, read_guide
from tests.lab.storage.support_moves import PACE, TASK_SECONDS, MovingVM, add_btrfs, listed, sh
from tests.lab.storage.support_vm_life import install_swtpm
from tests.lab.support_warnings import MEMBERSHIP_CHANGE
from tests.lab.vms.support_checked import finish

RAW, QCOW2 = "local:0.015625", "local:0.015625,format=qcow2"
SLOW_RAM = {"pace": replace(PACE, ballast_mib=48), "memory": 64, "migrate_speed": 1}
"""The RAM takes 48 s."""
vmids = itertools.count(100)


class ReplicatedVM(MovingVM):
    """The checking guest on the first node, with a job to the second."""

    def boot(self, *disks, pace=PACE, **options):
        first, second = self.nodes
        guest = shlex.join(qemu_arguments(ROM, self.log, pace, kvm=False))
        args = f"{guest} -qmp unix:/run/test-{self.vmid}.qmp,server=on,wait=off"
        drives = {f"virtio{number}": disk for number, disk in enumerate(disks)}
        self.create(first, args=args, kvm=0, cpu="qemu64", **drives, **options)
        self.start(first)
        sh(first, f"pvesr create-local-job {self.vmid}-0 {second.name}")
        self.replicate(first)

    def replicate(self, node):
        log = sh(node, f"pvesr run --id {self.vmid}-0 --verbose 1")
        assert "end replication job" in log
        return log

    def check_replica(self, owner, node):
        """Check that a run is incremental, and leaves one moment of the guest's disks on ``node``."""
        acknowledged = self.acknowledged()
        assert_incremental(self.replicate(owner))
        check_disks(self.read_replica(owner, node), acknowledged=acknowledged)

    def power_off(self, node):
        """As the guest would, by ACPI."""
        line = "o /h 0x604 0x2000"  # the firmware has not mapped the power management ports yet
        for port, value in (
            ("/w 0xcf8", 0x80000B40),
            ("/w 0xcfc", 0x601),
            ("/w 0xcf8", 0x80000B80),
            ("/b 0xcfc", 1),
        ):
            self.qmp(node, "human-monitor-command", **{"command-line": f"o {port} {value:#x}"})
        self.qmp(node, "human-monitor-command", **{"command-line": line})

    def migrate_by_restart(self, source, target, meanwhile="true"):
        """Return the exit status, the log, and the last step that the guest flushed before its shutdown."""
        with source.start_process(["qm", "migrate", str(self.vmid), target.name, "--restart"]) as process:
            read_until(process, "shutdown VM")
            sh(source, meanwhile)
            self.wait_for_progress(source)
            self.power_off(source)
            status, log = finish(process)
        acknowledged = max((report.step for report in self.reports(source)), default=0)
        source.run(["truncate", "-s", "0", self.log])
        return status, log, acknowledged

    def read_replica(self, owner, node):
        volumes = self.volumes(owner)
        self.volumes = lambda _: volumes
        try:
            return self.read_disks(node)
        finally:
            del self.volumes


def assert_incremental(log):
    assert not re.search(r"full sync|comparing|never replicated|WARN", log), log


@pytest.fixture(scope="module")
def nodes(laboratories):
    with laboratories.cluster(nodes=2, token=None) as lab:
        for node in lab.nodes:
            node.systemctl("mask", "--now", "pvescheduler")  # the tests decide when a job runs
        yield lab.nodes


@pytest.fixture(scope="module")
def btrfs(nodes):
    add_btrfs(nodes)


@pytest.fixture
def vm(nodes, allow_warnings):
    allow_warnings("space of storage")  # a busy machine answers late
    machine = ReplicatedVM(nodes, next(vmids))
    yield machine
    for node in nodes:
        node.run(["systemctl", "kill", "-s", "KILL", f"{machine.vmid}.scope"], check=False)


def test_live_migration_there_and_back_sends_only_changes_and_reverses_the_job(vm, nodes):
    vm.boot(RAW, QCOW2)
    volumes = vm.volumes(nodes[0])
    for source, target in (nodes, nodes[::-1]):
        log = vm.qm(source, "migrate", target.name, "--online")
        print(log)
        assert_incremental(log)
        assert "replicated the last changes" in log
        assert vm.volumes(target) == volumes
        vm.verify(target)
    vm.check_replica(*nodes)


@pytest.mark.long
def test_paused_vm_arrives_with_active_disks(vm, nodes):
    first, second = nodes
    vm.boot(QCOW2)
    vm.qm(first, "suspend")
    vm.qm(first, "migrate", second.name, "--online")
    assert all(block.get("active", True) for block in vm.qmp(second, "query-named-block-nodes"))
    vm.check_replica(second, first)
    vm.qm(second, "snapshot", "paused")
    vm.qm(second, "delsnapshot", "paused")
    sh(second, f"vzdump {vm.vmid} --dumpdir /var/tmp")
    assert vm.qmp(second, "query-status")["status"] == "paused"
    vm.qm(second, "resume")
    vm.verify(second)


@pytest.mark.long
def test_offline_migration_and_power_off_stay_incremental(vm, nodes):
    first, second = nodes
    vm.boot(RAW, QCOW2, scsi0=RAW)
    vm.power_off(first)
    wait_for(lambda: "stopped" in vm.qm(first, "status"), timeout=TASK_SECONDS, what="the power-off")
    vm.qm(first, "set", "--delete", "scsi0")
    log = vm.qm(first, "migrate", second.name)
    assert_incremental(log)
    check_disks(vm.read_disks(second), acknowledged=vm.acknowledged())
    vm.start(second)
    vm.check_replica(second, first)
    assert len(listed(first, "local", vm.vmid)) == 3


@pytest.mark.long
@pytest.mark.parametrize(
    "disks", [(RAW, QCOW2, f"{RAW},replicate=0"), ("btrfs:0.015625",)], ids=["bitmap", "snapshot"]
)
def test_restart_migration_there_and_back_sends_only_changes(vm, nodes, btrfs, disks):
    vm.boot(*disks[:2], **{f"scsi{number}": disk for number, disk in enumerate(disks[2:])})
    for source, target in (nodes, nodes[::-1]):
        status, log, acknowledged = vm.migrate_by_restart(source, target)
        assert status == 0, log
        assert_incremental(log)
        vm.verify(target)
        assert vm.reports(target)[0].step >= acknowledged
        assert len(listed(source, disks[0][:5], vm.vmid)) == len(disks[:2])
        vm.check_replica(target, source)


@pytest.mark.long
def test_restart_migration_whose_job_is_deleted_starts_the_vm_here_again(vm, nodes, allow_warnings):
    allow_warnings("qmigrate")
    vm.boot(RAW)
    status, log, _ = vm.migrate_by_restart(*nodes, f"pvesr delete {vm.vmid}-0")
    assert (status != 0, "the job was deleted" in log) == (True, True), log
    vm.verify(nodes[0])


@pytest.mark.long
def test_live_migration_with_efi_tpm_cloud_init_and_a_disk_that_is_not_replicated(vm, nodes):
    extras = {"tpmstate0": "local:1,version=v2.0", "efidisk0": "local:1", "bios": "ovmf", "memory": 128}
    first, second = nodes
    for node in nodes:
        install_swtpm(node)
    options = {**extras, "scsi0": RAW, "scsi1": f"{RAW},replicate=0", "ide2": "local:cloudinit", "kvm": 0}
    first.run(["qm", "create", str(vm.vmid), *(f"--{key}={value}" for key, value in options.items())])
    vm.qm(first, "start")
    sh(first, f"pvesr create-local-job {vm.vmid}-0 {second.name}")
    for source, target in (nodes, nodes[::-1]):
        log = vm.qm(source, "migrate", target.name, "--online", "--with-local-disks")
        assert "scsi1: start migration" in log
        assert "scsi0: start migration" not in log
        assert "running" in vm.qm(target, "status")
        tpm = vm.volume(target, "tpmstate0")
        assert re.findall(r"comparing '(\S+)'|never replicated", vm.replicate(target)) == [tpm]
        assert (len(listed(target, "local", vm.vmid)), len(listed(source, "local", vm.vmid))) == (5, 3)


@pytest.mark.long
def test_migration_that_loses_its_target_process_leaves_an_ordinary_replica(vm, nodes, allow_warnings):
    allow_warnings("qmigrate")
    first, second = nodes
    vm.boot(RAW, QCOW2, **SLOW_RAM)
    with first.start_process(["qm", "migrate", str(vm.vmid), second.name, "--online"]) as process:
        read_until(process, "replicated changes", after="start migrate command")
        second.systemctl("kill", "-s", "KILL", f"{vm.vmid}.scope")
        status, log = finish(process)
    assert status != 0, log
    vm.verify(first)
    check_disks(vm.read_replica(first, second))
    vm.check_replica(first, second)


@pytest.mark.long
def test_low_speed_limit_holds_after_an_unlimited_migration(vm, nodes):
    first, second = nodes
    vm.boot(RAW, pace=SLOW_RAM["pace"], memory=SLOW_RAM["memory"])
    vm.qm(first, "migrate", second.name, "--online")
    log = vm.qm(second, "migrate", first.name, "--online", "--bwlimit", "2500")
    rates = [float(rate) for rate in re.findall(r"VM-state, ([\d.]+) MiB/s", log)]
    assert statistics.median(rates) < 3.9, log  # QEMU 10 rounds up to a multiple of 1.25 MiB/s
    vm.verify(first)


@pytest.mark.long
def test_vm_with_a_snapshot_is_copied_and_the_old_replica_freed(vm, nodes):
    first, second = nodes
    vm.boot(QCOW2)
    vm.qm(first, "stop")
    vm.qm(first, "snapshot", "kept")
    assert "not using the replica" in vm.qm(first, "migrate", second.name)
    assert "delete stale volume" in vm.replicate(second)
    assert [*listed(second, "local", vm.vmid)] == [*listed(first, "local", vm.vmid)] == vm.volumes(second)
    vm.qm(second, "rollback", "kept")
    assert "comparing" in vm.replicate(second)


@pytest.mark.long
def test_live_migration_onto_a_replica_of_snapshots(vm, nodes, btrfs):
    vm.boot("btrfs:0.015625", "btrfs:0.015625")
    for source, target in (nodes, nodes[::-1]):
        assert_incremental(vm.qm(source, "migrate", target.name, "--online"))
        vm.verify(target)
        vm.check_replica(target, source)
    for node in nodes:
        assert sh(node, f"find /var/lib/pve-manager/replicas/ -path '*/{vm.vmid}/*' || true") == ""


@pytest.mark.long
def test_source_that_dies_in_a_migration_leaves_a_replica_and_returns_as_one(vm, nodes, allow_warnings):
    allow_warnings(f"{MEMBERSHIP_CHANGE}|qmigrate|migration of VM")
    first, second = nodes
    vm.boot(RAW, QCOW2, **SLOW_RAM)
    acknowledged = vm.acknowledged()
    with first.start_process(["qm", "migrate", str(vm.vmid), second.name, "--online"]) as process:
        read_until(process, "start migrate command")
        first.power_cut()
    wait_for(
        lambda: second.run(["pvecm", "expected", "1"], check=False).returncode == 0, timeout=60, what="quorum"
    )
    wait_for(
        lambda: "qemu-system" not in sh(second, "ps ax"), timeout=TASK_SECONDS, what="the target to give up"
    )
    sh(second, f"mv /etc/pve/nodes/{first.name}/qemu-server/{vm.vmid}.conf /etc/pve/local/qemu-server/")
    vm.qm(second, "unlock")
    check_disks(vm.read_disks(second), acknowledged=acknowledged)
    vm.start(second)

    first.power_on()
    log = wait_for(
        lambda: (
            second.run(["pvesr", "run", "--id", f"{vm.vmid}-0", "--verbose", "1"], check=False).stdout.count(
                "sent"
            )
            and sh(second, f"cat /var/log/pve/replicate/{vm.vmid}-0")
        ),
        timeout=TASK_SECONDS,
        what="the first run to the returned node",
    )
    assert "comparing" in log
    assert log.count(f"keeping them in 'local:{vm.vmid}/vm-{vm.vmid}-lost-") == 2
    first.run(["truncate", "-s", "0", vm.log])  # its guest had got further
    vm.verify(second)
    vm.check_replica(second, first)


@pytest.mark.long
def test_guide_for_replication_on_any_storage(laboratories, record_property):
    with laboratories.cluster(nodes=2, token=None) as lab:
        perform_and_count(lab, read_guide(PAGES / "replication-any-storage.md"), record_property)


def read_until(process, text, after=""):
    seen = ""
    for line in process.stdout:
        seen += line
        if text in seen.partition(after)[2] if after else text in seen:
            return
    raise AssertionError(seen)
