"""The block job runner accepts only a positive result from QEMU, and bounds every wait."""

from __future__ import annotations

import pytest

from quorate.guests.qemu.disks.block_jobs import (
    BUFFER_BYTES,
    FLUSH_SECONDS,
    STALL_SECONDS,
    BlockJobError,
    BlockJobs,
)
from quorate.guests.qemu.disks.mirror_target import nbd_target
from tests.support.simulated_qemu import FULL, TICK, SimulatedQemu


@pytest.fixture
def qemu():
    return SimulatedQemu()


def start(qemu, **options):
    jobs = BlockJobs(qemu, qemu.clock, print)
    jobs.mirror("scsi0", nbd_target({}, "drive-scsi0", None), **options)
    return jobs


def ready(qemu, **options):
    jobs = start(qemu, **options)
    jobs.wait_ready()
    return jobs


def test_ready_copy_has_every_write(qemu):
    jobs = ready(qemu)
    qemu.write()
    assert qemu.copied == qemu.written == 1
    jobs.finish()
    jobs.release()
    assert (qemu.job, qemu.targets) == (None, {})


@pytest.mark.parametrize("step", ["poll", "finish", "release"])
def test_job_that_failed_after_it_was_ready_is_reported(qemu, step):
    jobs = ready(qemu)
    qemu.full = True
    qemu.write()
    with pytest.raises(BlockJobError, match=f"drive-scsi0: mirroring error: {FULL}"):
        getattr(jobs, step)()
    jobs.abort()
    assert qemu.job is None


def test_job_is_cancelled_while_the_guest_is_paused_and_a_paused_guest_stays_paused(qemu):
    for was_paused in (False, True):
        qemu.paused = was_paused
        ready(qemu).abort()
        assert (qemu.job, qemu.paused) == (None, was_paused)


def test_job_that_is_gone_is_no_success(qemu):
    jobs = ready(qemu)
    qemu.job = None
    with pytest.raises(BlockJobError, match="its result unknown"):
        jobs.release()


def test_job_finished_by_another_client_is_no_success(qemu):
    """The guest has written since, and the copy lacks that."""
    jobs = ready(qemu)
    qemu.execute("block-job-cancel", {"device": "drive-scsi0"})
    with pytest.raises(BlockJobError, match="was cancelled"):
        jobs.poll()


@pytest.mark.parametrize(("speed", "limit"), [(0, STALL_SECONDS), (BUFFER_BYTES // 100, STALL_SECONDS + 100)])
def test_stalled_copy_fails_after_allowing_for_the_speed_limit(qemu, speed, limit):
    qemu.hangs = True
    with pytest.raises(BlockJobError, match="no progress"):
        ready(qemu, speed=speed)
    assert limit <= qemu.now <= limit + 2 * TICK


def test_first_flush_may_take_longer_than_a_stall(qemu):
    jobs = start(qemu)
    qemu.copied, qemu.hangs = qemu.written, True
    with pytest.raises(BlockJobError, match="no progress"):
        jobs.wait_ready()
    assert qemu.now >= FLUSH_SECONDS


def test_long_preparation_does_not_count_as_a_stall_of_the_copy(qemu):
    jobs = start(qemu)
    qemu.written, qemu.hangs = -1, True  # nothing to copy yet
    jobs.poll()
    qemu.now += 2 * STALL_SECONDS
    qemu.written = 5
    assert jobs.poll()[0]["len"]


def test_idle_ready_job_is_not_stalled(qemu):
    jobs = ready(qemu)
    qemu.now += 10 * FLUSH_SECONDS
    assert jobs.poll()[0]["ready"]


def test_waits_for_the_last_flush_and_for_an_abort_are_bounded(qemu):
    jobs = ready(qemu)
    qemu.hangs = True
    with pytest.raises(BlockJobError, match="not flushed within"):
        jobs.finish()
    with pytest.raises(BlockJobError, match="still waits for its storage"):
        jobs.abort()


def test_job_left_by_a_killed_process_is_replaced(qemu):
    ready(qemu)
    left = qemu.job
    ready(qemu)
    assert "job-dismiss" in qemu.commands
    assert [*qemu.targets] == [qemu.job["target"]] != [left["target"]]
