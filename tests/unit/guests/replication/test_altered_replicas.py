"""A replica that another program has changed is not called OK, and a truncated one does not start."""

import errno
import os
import subprocess
import time
from dataclasses import replace
from functools import partial
from unittest.mock import Mock

import pytest

from quorate.config.sites.ownership import Ownership, Role
from quorate.config.sites.records import Link
from quorate.guests.core.replicas.records import Replica, record_replica
from quorate.guests.core.start_probe import Probe, Survey
from quorate.guests.replication.bitmaps.receiver import Receiver
from quorate.guests.replication.bitmaps.sender import Offer, Outcome
from quorate.health.checks.replication import check_replicas
from quorate.sites.standby.copy import Copy, note_delivered
from quorate.storage.names import StorageError
from quorate.storage.replicas import files
from quorate.storage.replicas.guard import ReplicaGuard
from quorate.storage.replicas.local import open_store
from quorate.storage.replicas.record import Entry
from quorate.storage.storages import Storages
from tests.unit.guests.replication.job_world import cluster as cluster

VOLID = "files:100/vm-100-disk-0.raw"


@pytest.mark.parametrize("is_replica", [True, False])
@pytest.mark.parametrize("size", [0, 4096, 8192, 16384])
def test_changed_image_is_reported_and_a_truncated_one_is_refused(cluster, size, is_replica):
    cluster.create(schedule="yearly")
    host = replace(cluster.host, node="n2")
    host.cfs.write("storage.cfg", b"dir: files\n\tpath /files\n\tcontent images\n")
    (image := host.settings.at("/files/images/100/vm-100-disk-0.raw")).parent.mkdir(parents=True)
    image.write_bytes(bytes(8192))
    store = open_store(host, 100, Storages(host).driver)
    with store.locked():
        store.update(store.flushed({VOLID: Entry(states={"100-0.a": ()}, written=not is_replica)}))
    record_replica(host.cfs, 100, Replica(node="n2", job="100-0", time=1, volumes=(VOLID,)))
    assert check_replicas(host) == []
    image.with_suffix(".new").write_bytes(bytes(size))
    image.with_suffix(".new").rename(image)
    os.utime(image, (0, time.time() + 1))
    assert ["another program" in each.evidence for each in check_replicas(host)] == [True] * is_replica
    for probe in (Probe(host), Survey(host)):
        if is_replica and size < 8192:
            with pytest.raises(StorageError, match="truncate -s 8192"):
                probe.volume(VOLID)
        elif is_replica and probe.predicts:
            with pytest.raises(StorageError, match="another program has written"):
                probe.volume(VOLID)
        else:
            probe.volume(VOLID)
    os.truncate(image, 8192)
    Probe(host).volume(VOLID)


class Target:
    """n2 with the replica of one disk."""

    def __init__(self, cluster, form):
        cluster.create(schedule="yearly")
        self.host = host = replace(cluster.host, node="n2")
        host.cfs.write("storage.cfg", b"dir: files\n\tpath /files\n\tcontent images\n")
        self.volid = VOLID.replace("raw", form)
        self.image = host.settings.at(f"/files/images/100/vm-100-disk-0.{form}")
        self.image.parent.mkdir(parents=True)
        subprocess.run(["qemu-img", "create", "-q", "-f", form, self.image, "1M"], check=True)
        self.store = open_store(host, 100, Storages(host).driver)
        self.record(written=False)
        record_replica(host.cfs, 100, Replica(node="n2", job="100-0", time=1, volumes=(self.volid,)))

    def record(self, written):
        with self.store.locked():
            self.store.update(
                self.store.flushed({self.volid: Entry(states={"100-0.a": ()}, written=written)})
            )

    def overwrite(self, offset=0, data=b"x" * 512):
        content = bytearray(self.image.read_bytes())
        content[offset : offset + len(data)] = data
        self.image.with_suffix(".new").write_bytes(content)
        self.image.with_suffix(".new").rename(self.image)
        os.utime(self.image, (0, time.time() + 1))

    def begin_run(self, size=1 << 20, **options):
        receiver = Receiver(self.store, check_sender=lambda: None, log=print, **options)
        receiver.prepare(Offer(state="100-0.b", sizes={self.volid: size}))
        return receiver


def test_failed_run_does_not_end_the_report(cluster):
    target = Target(cluster, "raw")
    target.overwrite()
    target.begin_run().abort()
    assert check_replicas(target.host)


def test_run_that_fails_after_growing_the_replica_causes_no_report(cluster):
    target = Target(cluster, "raw")
    receiver = target.begin_run(2 << 20, check_room=Mock(side_effect=StorageError("full")))
    with pytest.raises(StorageError, match="full"):
        receiver.commit({target.volid: Outcome(base="100-0.a", others={})})
    assert check_replicas(target.host) == []


def test_start_check_ignores_a_new_mode_and_writes_on_the_guests_own_node(cluster):
    target = Target(cluster, "raw")
    target.image.chmod(0o640)
    Survey(target.host).volume(VOLID)
    target.overwrite()
    Survey(cluster.host).volume(VOLID)


@pytest.mark.parametrize(
    ("offset", "data", "written", "is_new"),
    [
        (0, b"bad!", False, True),
        (3 << 16, b"x" * 8, False, True),
        (0, b"", False, False),
        (0, b"bad!", True, False),
    ],
)
def test_only_a_damaged_qcow2_without_data_of_its_own_is_created_again(
    cluster, offset, data, written, is_new
):
    target = Target(cluster, "qcow2")
    target.record(written)
    target.overwrite(offset, data)
    assert target.begin_run().incomplete() == [target.volid] * is_new
    assert target.image.read_bytes().startswith(data, offset) != is_new


@pytest.mark.parametrize("has_unfinished_volume", [False, True])
def test_start_and_its_check_agree_if_the_record_has_no_space(cluster, monkeypatch, has_unfinished_volume):
    target = Target(cluster, "raw")
    with target.store.locked():
        target.store.update({"files:100/vm-100-disk-1.raw": Entry(complete=not has_unfinished_volume)})
    monkeypatch.setattr(os, "statvfs", lambda _: Mock(f_flag=0, f_bfree=0))
    monkeypatch.setattr(files, "_File", partial(full_disk, files._File))
    start = partial(ReplicaGuard(target.host, Storages(target.host).driver).before_use, VOLID, writes=True)
    if has_unfinished_volume:
        with pytest.raises(StorageError, match="is full"):
            Survey(target.host).volume(VOLID)
        with pytest.raises(StorageError, match="No space left"):
            start()
    else:
        Survey(target.host).volume(VOLID)
        start()
    target.store.load()
    assert target.store.equals(VOLID, "100-0.a") == has_unfinished_volume


def full_disk(real, path, mode):
    if mode == "wb":
        raise OSError(errno.ENOSPC, "No space left on device")
    return real(path, mode)


def test_snapshot_that_fails_on_a_full_storage_causes_no_report(cluster):
    target = Target(cluster, "qcow2")

    def fail():
        with Storages(target.host).replica_guard.preserving(target.volid):
            os.utime(target.image, (0, time.time() + 1))
            raise StorageError("full")

    with pytest.raises(StorageError, match="full"):
        fail()
    assert check_replicas(target.host) == []


@pytest.mark.parametrize(
    ("role", "is_own", "is_altered", "is_kept"),
    [
        (Role.STANDBY, True, False, False),
        (Role.STANDBY, True, True, True),
        (Role.STANDBY, False, False, True),
        (Role.DEPOSED, True, False, True),
    ],
)
def test_writes_that_a_planned_move_has_delivered_are_not_lost(cluster, role, is_own, is_altered, is_kept):
    target = Target(cluster, "raw")
    target.record(written=True)
    if is_altered:
        target.overwrite()
    copy = Copy(state="100-0.a", time=1, description=Mock(), volumes={"0": target.volid}, is_own=is_own)
    note_delivered(target.store, Link(ownership=Ownership(role=role)), copy, [target.volid])
    with target.store.locked() as record:
        assert record.volumes[target.volid].written == is_kept
