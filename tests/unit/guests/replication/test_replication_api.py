"""Jobs through the API and the scheduler, on a directory in place of /etc/pve and without a target."""

import os
import signal
import time
from dataclasses import replace
from types import SimpleNamespace

import pytest

from quorate.base.clock import Clock
from quorate.cli.commands.pvesr import main as pvesr
from quorate.guests.core.errors import GuestError
from quorate.guests.core.recovery_notes import Note, Role, write_note
from quorate.guests.core.replicas.errors import ReplicationError
from quorate.guests.core.replicas.lock import guest_lock
from quorate.guests.core.replicas.method import Peer
from quorate.guests.core.replicas.records import replicas_of
from quorate.guests.core.replicas.snapshots import target
from quorate.guests.core.replicas.state import STATE_FILE
from quorate.guests.core.replicas.volume_changes import check_new_volumes
from quorate.guests.core.replicas.volumes import replicated_volumes
from quorate.guests.lxc.disks import volumes as lxc_volumes
from quorate.guests.qemu.disks import volumes as qemu_volumes
from quorate.guests.replication import handover, run
from quorate.guests.replication.snapshots.source import SnapshotMethod
from quorate.guests.replication.status import needs_tidying, read_status
from quorate.health.checks.replication import check_replication
from quorate.health.doctor.problems import Kind
from quorate.scheduler.replication import ReplicationPlanner
from quorate.schema import ApiError
from quorate.storage.storages import Storages
from quorate.storage.transfer.volume_streams import VolumeStreams
from tests.unit.guests.replication.job_world import cluster as cluster

JOBS = "/cluster/replication"
STATUS = "/nodes/n1/replication"
TABLES = """\
JobID                Target                 Schedule  Rate  Enabled
100-0                local/n2                   */15    10       no
JobID      Enabled    Target                           LastSync             NextSync   Duration  FailCount \
State
100-0      No         local/n2                                -                    -          -          0 OK
"""


def test_job_is_created_run_changed_and_removed(cluster):
    api = cluster.api
    cluster.create("100-00", rate=2.5)
    assert "replica_time" not in api("GET", JOBS)[0]
    with pytest.raises(ApiError, match="already exists"):
        api("POST", JOBS, id="100-0", type="local", target="n2")
    assert cluster.round() == [("100-0", "n2", 0)]
    synced = int(cluster.now)
    assert (
        api("GET", f"{JOBS}/100-0")["replica_time"]
        == api("GET", f"{STATUS}/100-0/status")["last_sync"]
        == synced
    )
    assert "rate limit: 2.5 MByte/s" in str(api("GET", f"{STATUS}/100-0/log"))
    assert cluster.round(60) == []
    api("POST", f"{STATUS}/100-0/schedule_now")
    assert cluster.round() == [("100-0", "n2", synced)]

    digest = api("GET", f"{JOBS}/100-0")["digest"]
    api("PUT", f"{JOBS}/100-0", disable=1, delete="rate", digest=digest)
    with pytest.raises(ApiError, match="modified"):
        api("PUT", f"{JOBS}/100-0", comment="late", digest=digest)
    assert cluster.round(2 * 86400) == []
    assert [trouble.kind for trouble in check_replication(cluster.host)] == [Kind.REPLICA_OUTDATED]

    api("DELETE", f"{JOBS}/100-0")
    assert set(cluster.round()) == {("remove", "n2")}
    assert api("GET", JOBS) == []
    assert not cluster.host.cfs.exists("nodes/n2/replicas/100")


@pytest.mark.parametrize(
    ("job", "options", "message"),
    [
        ("102-0", {}, "Guest '102' does not exist."),
        ("101-0", {"target": "n9"}, "Target 'n9' does not exist."),
        ("101-0", {"source": "n3"}, "Source 'n3' does not match"),
        ("101-0", {"target": "n1"}, "must not be identical"),
        ("100-0", {"target": "n3"}, "job '100-0' already exists"),
        ("100-1", {}, "to target 'local/n2' already exists"),
        ("103-0", {}, "No replicatable volumes found"),
        ("104-0", {}, "storage 'mine' is not available on node 'n2'"),
        ("105-0", {}, "missing replicate feature on volume 'zfs:subvol-105-disk-0'"),
        ("106-0", {}, "local file/device '/dev/sdz'"),
        ("107-0", {}, "is the standby of another site's guest"),
    ],
)
def test_job_that_could_not_work_is_refused(cluster, job, options, message):
    cluster.set_guest(103, "scsi0: nas:103/vm-103-disk-0.raw\nscsi1: thin:vm-103-disk-0,replicate=0\n")
    cluster.set_guest(107, "lock: standby\nscsi0: thin:vm-107-disk-0\n")
    cluster.set_guest(104, "scsi0: mine:vm-104-disk-0\n")
    cluster.set_guest(
        105, "rootfs: local:105/vm-105-disk-0.raw\nmp0: zfs:subvol-105-disk-0,mp=/data\n", kind="lxc"
    )
    cluster.set_guest(106, "scsi0: thin:vm-106-disk-0\nscsi1: /dev/sdz\n")
    cluster.create()
    with pytest.raises(ApiError, match=message):
        cluster.create(job, **options)
    assert len(cluster.api("GET", JOBS)) == 1


@pytest.mark.parametrize(
    ("kind", "key", "value", "reason"),
    [
        ("qemu", "scsi1", "/dev/sdz", "local file/device '/dev/sdz'"),
        ("qemu", "scsi1", "mine:vm-100-disk-0", "storage 'mine' is not available on node 'n2'"),
        ("lxc", "mp0", "local:100/subvol-100-disk-1.subvol,mp=/data", "missing replicate feature"),
        ("lxc", "mp0", "zfs:subvol-100-disk-1,mp=/data", "must either all be on ZFS"),
        ("lxc", "mp0", "/srv,mp=/data", "mountpoint type 'bind'"),
    ],
)
def test_replicated_guest_gets_no_volume_that_would_fail_its_job(cluster, kind, key, value, reason):
    if kind == "lxc":
        cluster.set_guest(100, "rootfs: local:100/vm-100-disk-0.raw\n", kind=kind)
    check_new_volumes(cluster.host, 100, kind, {key: value})
    cluster.create()
    with pytest.raises(GuestError, match=f"{key}: cannot add non-replicatable .*{reason}.*replicate=0"):
        check_new_volumes(cluster.host, 100, kind, {key: value})
    check_new_volumes(cluster.host, 100, kind, {key: f"{value},replicate=0", "ide2": "/dev/sr0,media=cdrom"})
    cluster.api("DELETE", f"{JOBS}/100-0")
    check_new_volumes(cluster.host, 100, kind, {key: value})


def test_volumes_include_unused_ones_and_those_of_snapshots(cluster):
    config = "scsi0: zfs:vm-100-disk-0\nscsi1: zfs:vm-101-disk-0\nunused0: zfs:vm-100-disk-1\n"
    config += "ide2: zfs:vm-100-cloudinit,media=cdrom\nscsi2: thin:vm-100-disk-0,replicate=0\n"
    cluster.set_guest(100, f"{config}\n[old]\nvmstate: zfs:vm-100-state-old\nscsi2: thin:vm-100-disk-0\n")
    selection = replicated_volumes(cluster.host, 100)
    assert selection.volumes == ("zfs:vm-100-disk-0", "zfs:vm-100-disk-1", "zfs:vm-100-state-old")
    assert (selection.method, selection.in_use) == ("snapshot", {"scsi0": "zfs:vm-100-disk-0"})


@pytest.mark.parametrize(
    ("method", "path", "auditor_may"),
    [
        ("GET", f"{JOBS}/100-0", True),
        ("GET", f"{STATUS}/100-0/log", True),
        ("PUT", f"{JOBS}/100-0", False),
        ("DELETE", f"{JOBS}/100-0", False),
        ("POST", f"{STATUS}/100-0/schedule_now", False),
        ("POST", JOBS, False),
    ],
)
def test_calls_need_a_privilege_on_the_guest(cluster, method, path, auditor_may):
    cluster.create()
    options = {"id": "100-1", "type": "local", "target": "n3"} if path == JOBS else {}
    assert cluster.api("GET", JOBS, "bob@pve") == []
    for user in ("bob@pve", "eve@pve"):
        if user == "eve@pve" and auditor_may:
            cluster.api(method, path, user)
            continue
        with pytest.raises(ApiError, match=r"Permission check failed \(/vms/100, VM"):
            cluster.api(method, path, user, **options)


def test_failures_back_off_notify_and_keep_the_old_replica(cluster):
    cluster.create()
    cluster.round()
    synced, cluster.error = int(cluster.now), "no space"
    assert [len(cluster.round(after)) for after in (900, 299, 1, 600, 900, 1799, 1)] == [1, 0, 1, 1, 1, 0, 1]
    assert [event.fields["job-id"] for event in cluster.events] == ["100-0"] * 3
    (status,) = cluster.api("GET", STATUS)
    assert (status["fail_count"], status["error"], status["replica_time"]) == (5, "no space", synced)
    assert [trouble.kind for trouble in check_replication(cluster.host)] == [
        Kind.REPLICA_HELD,
        Kind.REPLICATION_FAILING,
    ]


def test_offline_target_fails_once_and_is_tried_again_when_it_returns(cluster):
    cluster.create()
    cluster.set_members(n1=1, n2=0)
    assert cluster.round() == cluster.round(86400) == []
    assert len(cluster.events) == 1
    assert "target node 'n2' is offline" in cluster.events[0].text
    cluster.set_members(n1=1, n2=1)
    assert len(cluster.round()) == 1


def test_busy_guest_holds_up_no_other_job_and_stays_due(cluster):
    cluster.create()
    cluster.create("101-0")
    with guest_lock(cluster.host, 100, 0):
        assert cluster.round() == [("101-0", "n2", 0)]
    cluster.set_guest(100, "lock: rollback\nscsi0: thin:vm-100-disk-0\n")
    assert cluster.round() == []
    cluster.set_guest(100, "lock: backup\nscsi0: thin:vm-100-disk-0\n")
    assert cluster.round() == [("100-0", "n2", 0)]
    assert cluster.events == []


def test_job_whose_target_was_removed_can_be_deleted(cluster):
    cluster.create()
    cluster.round()
    cluster.set_members(n1=1, n3=1)
    assert [trouble.kind for trouble in check_replication(cluster.host)] == [Kind.REPLICATION_ORPHANED]
    cluster.api("DELETE", f"{JOBS}/100-0")
    assert set(cluster.round()) == {("remove", None)}
    assert cluster.api("GET", JOBS) == []


def test_job_that_was_removed_by_force_is_cleaned_up_locally(cluster):
    cluster.create()
    cluster.round()
    cluster.api("DELETE", f"{JOBS}/100-0", force=1)
    assert set(cluster.round()) == {("remove", None)}
    assert cluster.round() == []


def test_job_is_reversed_after_a_failover_and_the_old_source_is_no_replica_yet(cluster):
    cluster.put("replication.cfg", "local: 100-0\n\ttarget n1\n\tsource n2\n")
    for node in ("n1", "n2"):
        cluster.put(f"nodes/{node}/replicas/100", '{"version": 1, "job": "100-0", "time": 7, "volumes": []}')
    cluster.set_members(n1=1, n2=0)
    cluster.round()
    (job,) = cluster.api("GET", JOBS)
    assert (job["source"], job["target"], "replica_time" in job) == ("n1", "n2", False)


@pytest.mark.parametrize("is_online", [0, 1])
def test_job_back_to_an_offline_node_is_reversed_before_it_is_due(cluster, is_online):
    cluster.put("replication.cfg", "local: 100-0\n\ttarget n1\n\tsource n2\n")
    cluster.set_members(n1=1, n2=is_online)
    statuses = read_status(cluster.host)
    assert [bool(status.next_sync) for status in statuses] == [bool(is_online)]
    assert needs_tidying(cluster.host, statuses)


def test_job_back_to_a_fenced_node_is_notified_only_if_it_fails_after_its_return(cluster):
    cluster.put("replication.cfg", "local: 100-0\n\ttarget n1\n\tsource n2\n")
    write_note(cluster.host.cfs, Note(vmid=100, node="n2", role=Role.FENCED, owner="n1"))
    cluster.set_members(n1=1, n2=0)
    cluster.round()
    assert "target node 'n2' is offline" in cluster.api("GET", STATUS)[0]["error"]
    assert cluster.events == []
    cluster.set_members(n1=1, n2=1)
    cluster.error = "no space"
    cluster.round(60)
    assert ["no space" in event.text for event in cluster.events] == [True]


@pytest.mark.parametrize("free", [qemu_volumes.free_volumes, lxc_volumes.free_volumes])
def test_replica_of_a_deleted_disk_does_not_count_for_a_new_disk_of_that_name(cluster, monkeypatch, free):
    monkeypatch.setattr(Storages, "free", lambda *_: None)
    monkeypatch.setattr(Storages, "is_open", lambda *_: False)
    monkeypatch.setattr(lxc_volumes.activation, "mounted_device", lambda *_: None)
    disks = ("thin:vm-100-disk-0", "thin:vm-100-disk-1")
    cluster.set_guest(100, f"scsi0: {disks[0]}\nscsi1: {disks[1]}\n")
    cluster.create()
    cluster.round()
    free(replace(cluster.host, node="n3"), [disks[1]])  # a copy that a failed migration has left
    assert replicas_of(cluster.host.cfs, 100)[0].volumes == disks
    free(cluster.host, [disks[1]])
    assert replicas_of(cluster.host.cfs, 100)[0].volumes == disks[:1]
    free(replace(cluster.host, node="n2"), [disks[0]])
    assert replicas_of(cluster.host.cfs, 100)[0].volumes == ()


def test_replica_does_not_count_for_disks_that_swapped_their_names_in_a_migration(cluster, monkeypatch):
    monkeypatch.setattr(handover, "_send_state", lambda *_, **__: None)
    first, second, third = (f"thin:vm-100-disk-{number}" for number in range(3))
    cluster.set_guest(100, f"scsi0: {second}\nscsi1: {first}\nscsi2: {third}\n")
    cluster.create()
    cluster.round()
    renamed = {second: first, first: second, third: third}
    handover.after_migration(cluster.host, 100, Peer(node="n3", address=""), synced=False, renamed=renamed)
    assert replicas_of(cluster.host.cfs, 100)[0].volumes == (third,)


def test_former_source_runs_nothing_and_a_target_refuses_data_for_its_own_guest(cluster):
    cluster.create()
    cluster.set_guest(100, "scsi0: thin:vm-100-disk-0\n", node="n2")
    assert cluster.round() == []
    with pytest.raises(ReplicationError, match="guest '101' is on local node"):
        target.prepare(cluster.host, "101-0", ["zfs:vm-101-disk-0"], [], 0)


def test_state_survives_a_rename_of_the_target_and_a_damaged_file_is_set_aside(cluster):
    cluster.create()
    cluster.round()
    synced = int(cluster.now)
    cluster.put("replication.cfg", "local: 100-0\n\ttarget new\n\tsource n1\n")
    cluster.set_members(n1=1, new=1)
    assert cluster.round(900) == [("100-0", "new", synced)]
    cluster.settings.at(STATE_FILE).write_text('{"100": ')
    assert cluster.round() == [("100-0", "new", 0)]
    assert cluster.settings.at(f"{STATE_FILE}.bad").read_text() == '{"100": '


def test_all_jobs_share_one_service(cluster):
    cluster.create(schedule="*:*:0/10")
    cluster.create("101-0", schedule="*:*:0/30")
    planner, names = ReplicationPlanner(cluster.settings), []
    planner._host = cluster.host
    planner.poll(cluster.now, SimpleNamespace(spawn=lambda name, work: names.append(name)))
    assert (names, cluster.round()) == (["replication"], [])


def test_import_whose_source_has_died_is_killed_before_the_guest_uses_its_volumes(cluster):
    host, volume = replace(cluster.host, clock=Clock()), "zfs:vm-102-disk-0"
    target.before_direct_writes(host, 102, "102-0", [volume])
    reader, writer = os.pipe()
    if (pid := os.fork()) == 0:
        try:
            with target.importing(host, volume, None):
                os.write(writer, b"receiving")
                time.sleep(30)
        finally:
            os._exit(0)
    os.close(writer)
    assert os.read(reader, 16) == b"receiving"
    os.close(reader)
    target.after_direct_writes(host, 102)
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == -signal.SIGKILL


def test_pvesr_prints_the_tables_of_proxmox_ve(cluster, monkeypatch, capsys):
    monkeypatch.setattr("quorate.tasks.local_node", lambda: "n1")
    monkeypatch.setattr(pvesr, "Host", lambda settings: cluster.host)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    for line in (
        "create-local-job 100-0 n2 --rate 10",
        "disable 100-0",
        "list",
        "status",
        "delete 100-0 --force",
    ):
        assert pvesr.main(line.split(), cluster.settings) == 0
    printed = capsys.readouterr()
    assert printed.out == TABLES
    assert "snapshots of VM 100 are not replicated" in printed.err
    assert cluster.api("GET", JOBS) == []
    cluster.set_guest(100, "scsi0: zfs:vm-100-disk-0\n")
    assert pvesr.main(["create-local-job", "100-0", "n2"], cluster.settings) == 0
    assert capsys.readouterr().err == ""


def test_killed_run_is_a_failure_and_is_repeated_at_once_only_the_first_time(cluster):
    def run_and_die():
        if (pid := os.fork()) == 0:
            cluster.replicate = lambda _: os._exit(0)
            try:
                cluster.round()
            finally:
                os._exit(1)
        assert os.waitpid(pid, 0)[1] == 0
        cluster.now += 2
        return cluster.api("GET", STATUS)[0]

    cluster.create(schedule="22:30")
    status = run_and_die()
    assert (status["fail_count"], "was killed" in status["error"]) == (1, True)
    assert status["next_sync"] <= cluster.now
    assert run_and_die()["fail_count"] == 2
    assert cluster.round() == []
    assert cluster.round(600) == [("100-0", "n2", 0)]
    assert cluster.api("GET", STATUS)[0]["fail_count"] == 0


def test_replica_is_withdrawn_when_snapshots_lack_data_of_its_volume(cluster, monkeypatch):
    cluster.create()
    cluster.round()
    assert replicas_of(cluster.host.cfs, 100)
    monkeypatch.setattr(run.Runner, "_method", lambda self, host, _: SnapshotMethod(host, self._guest))
    monkeypatch.setattr(VolumeStreams, "snapshot_stream_obstacle", lambda *_: "it contains a subvolume")
    cluster.round(900)
    assert "it contains a subvolume" in cluster.api("GET", f"{STATUS}/100-0/status")["error"]
    assert not replicas_of(cluster.host.cfs, 100)
