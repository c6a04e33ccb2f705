"""A job that meets a migrating guest backs it up once it has arrived."""

import time
from types import SimpleNamespace

import pytest

from quorate.backup import postponed, sources
from quorate.backup.job_state import JobState
from quorate.backup.jobs import read_jobs
from quorate.base.process.commands import Result
from quorate.node.host import Host
from quorate.scheduler.backups import BackupPlanner, start_job
from quorate.schema import ApiError
from tests.unit.backup.backup_world import Source, api as api, world as world

JOB = "vzdump: nightly\n\tschedule 2099-01-01\n\tall 1\n\tstorage nas\n"


def host_of(world, node):
    return Host(settings=world.api.settings, node=node, run=lambda *_, **__: Result(0))


def run_job(world):
    (world.mount / "jobs.cfg").write_text(JOB)
    host = host_of(world, "n1")
    start_job(host, read_jobs(host.cfs)["nightly"], JobState())


def poll(world, node, later=0):
    """Return the guests of all archives afterwards."""
    now, children = (
        time.time() + later,
        SimpleNamespace(spawn=lambda _, work: work(), is_running=lambda _: False),
    )
    BackupPlanner(host_of(world, node), now).poll(now, children)
    return sorted(int(volid.split("-")[2]) for volid in world.archives())


def test_guest_that_left_before_its_turn_is_backed_up_once_by_its_new_node(world):
    world.during = lambda vmid: vmid == 100 and world.config(101).rename(world.config(101, "n2"))
    run_job(world)
    assert world.events[0][0].title.endswith("backup incomplete")
    assert "VM 101 is not backed up yet" in world.events[0][0].text
    assert "it was being migrated" in world.protection(101)["backup-error"]
    assert poll(world, "n1") == [100]
    assert poll(world, "n2") == poll(world, "n2") == [100, 101]
    assert not world.protection(101).get("backup-error")


def test_guest_whose_migration_wins_the_lock_and_fails_is_backed_up_here(world, monkeypatch):
    def load(_host, _kind, vmid):
        world.config(100).write_text("lock: migrate\n")
        return Source(world, vmid)

    with monkeypatch.context() as race:
        race.setattr(sources, "load_source", load)
        run_job(world)
    assert poll(world, "n1") == [101]
    world.config(100).write_text("name: web\n")
    assert poll(world, "n1") == [100, 101]


@pytest.mark.parametrize(
    ("jobs", "later"),
    [
        ("", 0),
        (JOB + "\tenabled 0\n", 0),
        (JOB + "\texclude 100\n", 0),
        (JOB + "\tnode n2\n", 0),
        (JOB, postponed.MAX_DELAY + 9),
    ],
)
def test_backup_that_is_too_late_or_unwanted_is_dropped_and_stays_a_failure(world, jobs, later):
    world.config(100).write_text("lock: migrate\n")
    run_job(world)
    world.config(100).write_text("name: web\n")
    (world.mount / "jobs.cfg").write_text(jobs)
    assert poll(world, "n1", later) == [101]
    assert "it was being migrated" in world.protection(100)["backup-error"]


def test_manual_backup_of_a_migrating_guest_fails(world):
    world.config(100).write_text("lock: migrate\n")
    with pytest.raises(ApiError, match="job errors"):
        world.back_up(vmid=100)
    assert "wait for its migration" in world.protection(100)["backup-error"]
    assert not (world.mount / postponed.DIRECTORY).exists()


def test_lock_that_outlasts_a_postponement_fails_each_later_run(world, monkeypatch):
    # Here a task's error reaches the scheduler, whose own report of it would race with the assertions
    monkeypatch.setattr("quorate.scheduler.backups.start_worker", lambda *_: None)
    world.config(100).write_text("lock: migrate\n")
    for _ in range(3):
        run_job(world)
    assert [event[0].title.split()[-1] for event in world.events] == ["incomplete", "failed", "failed"]
    assert "wait for its migration" in world.protection(100)["backup-error"]
    world.config(100).write_text("name: web\n")
    assert 100 in poll(world, "n1")
