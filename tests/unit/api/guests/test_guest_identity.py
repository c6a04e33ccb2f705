"""A new guest inherits no record, job or volume from a former one with its ID."""

import json
import time

import pytest

from quorate.backup import postponed, status
from quorate.backup.archives.directory import checksum_line
from quorate.backup.archives.origin import origin_of
from quorate.backup.restore.identity import restore_identity
from quorate.backup.restore.interface import RestoreOptions, Unchecked
from quorate.backup.restore_test.records import read_result, screenshot_path, write_result
from quorate.backup.stores import open_file
from quorate.cfs.guest_records.backup_status import read_periods, read_status
from quorate.cfs.guest_records.events import rename_node
from quorate.cfs.guest_records.identity import after_restore, read_identity, sweep
from quorate.cfs.guest_records.table import RECORDS, Fate
from quorate.cfs.health_mutes import changing_mutes, read_mutes
from quorate.cfs.listings import Guest
from quorate.cfs.maintenance import read_drain, write_drain
from quorate.cfs.sites import store
from quorate.config.backup.owners import former_period
from quorate.config.backup.restore_test import RestoreResult
from quorate.config.guest import path_of
from quorate.config.maintenance.drain import Drain
from quorate.guests.core.recovery_notes import Note, Role, read_note, write_note
from quorate.guests.core.replicas import left_disks, left_snapshots, marks, recent_losses, records
from quorate.guests.replication.job_log import log_path
from quorate.health.monitor.arrivals import Arrivals
from quorate.schema import ApiError
from tests.support.guests import vm_api
from tests.support.site_records import SENT
from tests.unit.api import tenant_world
from tests.unit.api.guests import reused_ids
from tests.unit.api.guests.reused_ids import BLUE, CONFIG, VMS, arrive, touch

api, tenants, host = vm_api.api, tenant_world.tenants, reused_ids.host  # fixtures


def write_records(host, vmid=400):
    cfs = host.cfs
    status.record_success(cfs, vmid, 5, "far:backup/x", "n2")
    status.record_success(cfs, vmid, 6, "local:backup/x", "n1")
    write_result(cfs, vmid, RestoreResult(node="n2"))
    postponed.postpone(cfs, "job", vmid)
    write_note(cfs, Note(vmid=vmid, node="n2", role=Role.FENCED, owner="n1"))
    left_disks.record_left_disks(cfs, vmid, "n2", ["a:b"], 1)
    left_snapshots.record_left(cfs, vmid, "n2", [("a:b", "s")])
    records.record_replica(cfs, vmid, records.Replica(node="n2", job="j", time=1, volumes=()))
    marks.write_mark(cfs, vmid, marks.Mark.ACCEPTED, 1)
    recent_losses.record_loss(cfs, vmid, 1, ["x"])
    cfs.make_directory("protection")
    cfs.write(f"protection/{vmid}.json", b'{"version": 1, "max_loss": 60}')
    touch(cfs.root / f"nodes/n2/released-volumes/{vmid}")
    touch(cfs.root / f"backup-status/{vmid}.jobs")
    touch(cfs.root / f"confinement/{vmid}")
    touch(cfs.root / f"confinement/nodes/{vmid}.json")
    touch(cfs.root / f"cloud-init/{vmid}.json")
    touch(cfs.root / f"detached-disks/{vmid}.json")
    touch(cfs.root / f"revived/{vmid}.n2")
    touch(cfs.root / f"sites/writers/{vmid}")
    touch(cfs.root / f"sites/rewinds/{vmid}")
    store.write_link(cfs, vmid, SENT)
    touch(cfs.root / f"nodes/n2/restoring/{vmid}")
    touch(host.settings.at(f"/var/log/pve/lxc/{vmid}.log"))
    touch(screenshot_path(host.settings, vmid))
    touch(log_path(host.settings, f"{vmid}-0"))
    touch(host.settings.at(f"/var/lib/pve-manager/backup-bitmaps/{vmid}.json"))
    with changing_mutes(cfs) as mutes:
        mutes[f"X guest/{vmid}"] = {"reason": "", "user": "", "until": time.time() + 600}


@pytest.mark.parametrize("event", ["destroy", "create", "clone", "sweep", "arrival"])
def test_each_record_meets_its_fate(tenants, host, monkeypatch, event):
    monkeypatch.setattr("quorate.guests.core.foreign_data.is_revived", lambda *_: False)  # allows the clone
    cfs, doomed = host.cfs, {row.path for row in RECORDS if row.fate is Fate.DELETE}
    tenants("POST", VMS, vmid=4000)
    arrive(host)
    for vmid in (400, 4000):
        write_records(host, vmid)
    former = read_identity(cfs, 400).guest
    if event != "destroy":
        cfs.remove(CONFIG)  # as Proxmox VE destroys it
    {
        "destroy": lambda: tenants("DELETE", f"{VMS}/400"),
        "create": lambda: tenants("POST", VMS, vmid=400),
        "clone": lambda: tenants("POST", f"{VMS}/4000/clone", newid=400),
        "sweep": lambda: sweep(cfs, "n1"),
        "arrival": lambda: (cfs.write(CONFIG, b"meta: ctime=7\n"), arrive(host)),
    }[event]()
    assert doomed <= {row.path for row in RECORDS if row.find(cfs, 4000)}
    assert doomed & {row.path for row in RECORDS if row.find(cfs, 400)} <= {"backup-status/{vmid}.origin"}
    if event in ("destroy", "sweep"):
        assert read_identity(cfs, 400) is None
    else:
        assert read_identity(cfs, 400).guest not in (former, read_identity(cfs, 4000).guest)
    assert left_disks.read_left_disks(cfs, 400, "n2")
    assert read_note(cfs, 400, "n2") == Note(vmid=400, node="n2", role=Role.FENCED)
    assert [*read_mutes(cfs)] == ["X guest/4000"]
    assert former_period(read_periods(cfs, 400), 6)


def test_base_of_linked_clones_is_not_offered_as_lost_writes(host):
    base = "local:400/base-400-disk-0.qcow2"
    left_disks.record_left_disks(host.cfs, 400, "n2", [base, clone := f"{base}/401/vm-401-disk-0.qcow2"], 1)
    assert [*left_disks.read_left_disks(host.cfs, 400, "n2")] == [clone]


def test_records_follow_a_renamed_node(host):
    write_records(host)
    rename_node(host.cfs, "n2", "two")
    assert [each.node for each in read_status(host.cfs, 400).copies()] == ["n1", "two"]
    assert read_result(host.cfs, 400).node == "two"
    assert (read_note(host.cfs, 400, "n2"), read_note(host.cfs, 400, "two").owner) == (None, "n1")


@pytest.mark.parametrize(
    "origin", [None, {"version": 1, "cluster": "a" * 32, "guest": "b" * 32, "adopts_until": 3, "later": 1}]
)
def test_guest_from_an_older_version_keeps_its_records(host, origin):
    write_records(host)
    (path := host.cfs.root / "backup-status/400.origin").unlink()
    if origin:
        path.write_text(json.dumps(origin))
    assert sweep(host.cfs, "n1") == 0
    arrive(host)
    assert json.loads(path.read_text()).items() >= (origin or {"adopts_until": 6}).items()
    assert all(row.find(host.cfs, 400) for row in RECORDS if row.fate is Fate.DELETE)


@pytest.mark.parametrize(("has_left", "has_proxmox"), [(True, True), (True, False), (False, True)])
def test_container_with_other_macs_is_new_only_if_it_may_come_from_proxmox(host, has_left, has_proxmox):
    host.cfs.remove(CONFIG)
    host.cfs.make_directory("nodes/n1/lxc")
    arrivals, before = Arrivals(host), read_identity(host.cfs, 400).guest
    for version in (1, 2):
        host.cfs.write(path_of("n1", "lxc", 400), b"net0: name=eth0,hwaddr=BC:24:11:00:00:0%d\n" % version)
        arrivals.step({400: Guest("n1", "lxc", version)}, has_proxmox=has_proxmox)
        if has_left:
            arrivals.step({400: Guest("n2", "lxc")}, has_proxmox=has_proxmox)
    assert (read_identity(host.cfs, 400).guest != before) == (has_left and has_proxmox)


@pytest.mark.parametrize(("vmid", "is_ours"), [(400, True), (401, True), (400, False)])
def test_only_a_restore_of_its_own_backup_brings_an_identity_back(tenants, host, tmp_path, vmid, is_ours):
    stamp, name = origin_of(host.cfs, 400).stamp, "vzdump-qemu-400-2020_01_01-00_00_00.vma"
    stamp = stamp if is_ours else stamp._replace(cluster="c" * 32)
    (tmp_path / f"{name}.sha256").write_bytes(checksum_line(name, "0" * 64) + stamp.to_bytes())
    tenants("DELETE", f"{VMS}/400")
    tenants("POST", VMS, vmid=vmid)
    restore_identity(host, vmid, open_file(tmp_path / name), RestoreOptions(), Unchecked(True))
    assert (read_identity(host.cfs, vmid).guest == stamp.guest) == (vmid == 400 and is_ours)
    last = read_status(host.cfs, vmid).archive
    assert last == (str(tmp_path / name) if vmid == 400 and is_ours else None)


def test_recreated_guest_is_not_part_of_a_drain(tenants, host):
    tenants("POST", VMS, vmid=401)
    write_drain(host.cfs, "n2", drain := Drain(guests=[400, 401], stopped=[400]))
    tenants("DELETE", f"{VMS}/400")
    tenants("POST", VMS, vmid=400)
    write_drain(host.cfs, "n2", drain)  # its task still runs
    assert read_drain(host.cfs, "n2") == Drain(guests=[401])


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("jobs.cfg", "vzdump: a\n\tschedule daily\n\tvmid 500\n"),
        ("jobs.cfg", "vzdump: a\n\tschedule daily\n\tall 1\n\texclude 7,500\n\tenabled 0\n"),
        ("vzdump.cron", "0 1 * * * root vzdump 500 --storage data\n"),
        ("replication.cfg", "local: 500-0\n\ttarget n2\n"),
    ],
)
def test_id_that_a_job_names_is_only_for_administrators(tenants, host, file, text):
    host.cfs.write(file, text.encode())
    host.cfs.write("datacenter.cfg", b"next-id: lower=500\n")
    assert tenants("GET", "/cluster/nextid", BLUE) == "501"
    assert tenants("GET", "/cluster/nextid", vmid="500") == "500"
    with pytest.raises(ApiError) as refusal:
        tenants("GET", "/cluster/nextid", BLUE, vmid="500")
    assert refusal.value.errors == {"vmid": "a job still names the ID 500"}
    tenants("POST", VMS, BLUE, vmid=501, pool="blue")
    for path, key in ((VMS, "vmid"), (f"{VMS}/501/clone", "newid")):
        with pytest.raises(ApiError, match="a job still names the ID 500"):
            tenants("POST", path, BLUE, pool="blue", **{key: 500})
    tenants("POST", VMS, vmid=500)
    assert host.cfs.read(file) == text.encode()


def test_pool_user_cannot_take_the_id_of_a_volume(tenants, host):
    touch(host.settings.at("/data/images/9999/vm-9999-pvc-1.raw"))
    with pytest.raises(ApiError, match="a volume still names the ID 9999"):
        tenants("POST", VMS, BLUE, vmid=9999, pool="blue")


def test_separated_node_does_not_take_the_identity_of_a_guest_that_lives_on(tenants, host):
    stamp = origin_of(host.cfs, 400).stamp
    host.cfs.remove(CONFIG)  # with the directories of the nodes that stay in the cluster
    tenants("POST", VMS, vmid=400)
    after_restore(host.cfs, 400, *stamp)
    assert read_identity(host.cfs, 400).guest != stamp.guest


def test_guest_of_another_type_is_new_although_its_id_never_left_the_node(host):
    (arrivals := Arrivals(host)).step(host.cfs.guests(), has_proxmox=False)
    former = read_identity(host.cfs, 400).guest
    touch(host.cfs.root / path_of("n1", "lxc", 400))
    arrivals.step({400: Guest(node="n1", kind="lxc")}, has_proxmox=False)
    assert read_identity(host.cfs, 400).guest != former


@pytest.mark.parametrize("source", [400, 500])
def test_last_backup_does_not_cover_disks_restored_from_another_guest(host, tmp_path, source):
    host.cfs.write(CONFIG, b"scsi0: data:400/vm-400-disk-1.raw\n")
    status.record_success(host.cfs, 400, 5, "far:backup/x", "n1", disks=["scsi0"])
    touch(archive := tmp_path / f"vzdump-qemu-{source}-2026_03_01-21_00_02.vma")
    restore_identity(host, 400, open_file(archive), RestoreOptions(overwrite=True), Unchecked(True))
    assert read_status(host.cfs, 400).lacks("scsi0", "data:400/vm-400-disk-1.raw") == (source != 400)


def test_guest_is_recognized_as_recreated_while_it_is_on_proxmox(host):
    host.cfs.remove(CONFIG)
    host.cfs.make_directory("nodes/n2/qemu-server")
    arrivals, identities = Arrivals(host), []
    for version, ctime in enumerate((5, 5, 6)):
        host.cfs.write(path_of("n2", "qemu", 400), b"meta: ctime=%d\n" % ctime)
        arrivals.step({400: Guest("n2", "qemu", version)}, has_proxmox=True, watched={"n2"})
        identities.append(read_identity(host.cfs, 400).guest)
    assert identities[0] == identities[1] != identities[2]
