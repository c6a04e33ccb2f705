"""The staging copy of a mounted ext4, held against the blocks that dumpe2fs and debugfs call used."""

import errno
import os
import random
import re
import subprocess
import time
from contextlib import contextmanager

import pytest

from quorate.guests.lxc.disks import file_systems
from quorate.storage.replicas import clusters, ext4, staging
from quorate.storage.replicas.raw_file import RawFile, open_raw
from quorate.storage.replicas.staging import Moment, Staging
from tests.support.private_mounts import private_mounts
from tests.support.seeds import seed_of_run

MIB = 1 << 20


def tool(*argv):
    return subprocess.run([*map(str, argv)], check=True, capture_output=True, text=True).stdout


class Volume:
    """``replica`` receives only the clusters that the staging copy reports as changed."""

    def __init__(self, directory, size):
        self.image, self.root, self.replica = (directory / name for name in ("disk.raw", "root", "replica"))
        self.size, self.runs, self.read = size, 0, []
        tool("truncate", "-s", size, self.image, self.replica)
        file_systems.create(self.image, (0, 0), "mkfs")
        self.root.mkdir()

    @contextmanager
    def frozen(self):
        tool("fsfreeze", "--freeze", self.root)
        try:
            yield
        finally:
            tool("fsfreeze", "--unfreeze", self.root)

    def run(self, meanwhile=lambda _: None):
        stage, base, self.read = Staging(self.image), str(self.runs), []
        with open_raw(self.image) as source, stage.updating(self.size, str(self.runs + 1)) as copy:
            moment = Moment.now()
            with self.frozen():
                pass
            assert stage.update(copy, source, moment, is_live=True, progress=meanwhile) is None
            with self.frozen():
                assert stage.update(copy, source, moment, progress=self.read.append) is None
                used = {each: source.read(each[0], each[1] - each[0]) for each in self.used()}
        with open_raw(stage.path) as copy, open_raw(self.replica, os.O_RDWR) as replica:
            for start, end in stage.states[base] if self.runs else copy.data():
                replica.copy_from(copy, start, end)
            assert [at for at, data in used.items() if replica.read(at[0], len(data)) != data] == []
        self.runs += 1

    def used(self):
        """Return all but the free blocks and the journal after its first block."""
        dump = tool("dumpe2fs", self.image)
        block = int(re.search(r"Block size: +(\d+)", dump)[1])
        free = re.findall(r"(\d+)(?:-(\d+))?", " ".join(re.findall(r"(?m)^  Free blocks: (.*)", dump)))
        free += [(each, "") for each in tool("debugfs", "-R", "blocks <8>", self.image).split()[1:]]
        skipped = sorted((int(first) * block, (int(last or first) + 1) * block) for first, last in free)
        return clusters.difference(((0, self.size),), tuple(skipped))


@pytest.fixture
def volume(request, tmp_path):
    subject = Volume(tmp_path, getattr(request, "param", 64) * MIB)
    with private_mounts():
        tool("mount", "-o", "loop,lazytime", subject.image, subject.root)
        yield subject
        tool("umount", subject.root)


def let_ctimes_settle():
    time.sleep(staging.CLOCK_SLACK + 0.1)


def change(root, rng):
    path, other = (root / f"d{rng.randrange(4)}" / f"f{rng.randrange(20)}" for _ in range(2))
    for each in (path, other):
        each.parent.mkdir(exist_ok=True)
    if not path.exists():
        with path.open("wb") as file:
            for _ in range(rng.choice((1, 2, 12))):  # more than four extents need a tree
                file.write(rng.randbytes(rng.randrange(1, 30_000)))
                file.seek(20_000, os.SEEK_CUR)
        return
    before = path.stat()

    def overwrite():
        with path.open("r+b") as file:
            file.write(rng.randbytes(before.st_size // 2))
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))

    actions = [
        *[overwrite] * 4,
        path.unlink,
        lambda: path.rename(other),
        lambda: other.exists() or other.hardlink_to(path),
        lambda: os.truncate(path, rng.randrange(50_000)),
        lambda: os.setxattr(path, "user.large", rng.randbytes(600)),
        lambda: tool("fallocate", "--length", 200_000, path),
        lambda: subprocess.run(["e4defrag", path], check=False, capture_output=True),
        lambda: tool("fstrim", root),
        lambda: tool("sync", "-f", root),
    ]
    rng.choice(actions)()


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("volume", [64, 600], indirect=True, ids=["1k-blocks", "4k-blocks"])
def test_replica_has_every_used_block_after_random_changes_between_and_during_runs(volume):
    rng = random.Random(seed_of_run(0))
    for _ in range(12):
        for _ in range(50):
            change(volume.root, rng)
        if rng.random() < 0.7:
            let_ctimes_settle()
        volume.run(lambda _: rng.random() < 0.3 and change(volume.root, rng))


def test_frozen_pass_skips_unchanged_files_and_finds_a_write_during_the_first_pass(volume):
    for name, size in (("large", 20 * MIB), ("small", 100_000)):
        (volume.root / name).write_bytes(b"x" * size)
    let_ctimes_settle()
    volume.run()
    with open_raw(volume.root / "small", os.O_RDWR) as small:
        volume.run(lambda _: os.pwrite(small.fd, b"y", 50_000))
    assert sum(volume.read) < 10 * MIB


def test_failed_update_keeps_its_changes_and_a_killed_or_foreign_one_leaves_no_state(volume):
    volume.run()
    (volume.root / "file").write_bytes(b"x" * MIB)
    stage = Staging(volume.image)

    def update_and_fail():
        with open_raw(volume.image) as source, stage.updating(volume.size, "failed") as copy, volume.frozen():
            stage.update(copy, source, Moment.now())
            assert Staging(volume.image).states == {}
            raise TimeoutError

    with pytest.raises(TimeoutError):
        update_and_fail()
    assert [*Staging(volume.image).states] == ["1"]
    volume.run()
    os.truncate(stage.path, MIB)
    assert Staging(volume.image).states == {}


def test_staging_copy_is_deleted_when_the_storage_fills_up(volume, monkeypatch):
    def fail(*_):
        raise OSError(errno.ENOSPC, "full")

    monkeypatch.setattr(RawFile, "copy_from", fail)
    with pytest.raises(OSError, match="full"):
        volume.run()
    assert [*volume.image.parent.glob(".*")] == []


def test_nothing_is_skipped_after_a_crash_and_no_file_keeps_its_version_across_mounts(volume):
    (volume.root / "file").write_text("data")
    versions = set()
    with open_raw(volume.image) as source:
        for _ in range(2):
            with pytest.raises(ext4.UnsupportedError, match="not unmounted cleanly"):
                ext4.Surveyor().survey(source.read, volume.size, is_live=False)
            tool("umount", volume.root)
            (file,) = ext4.Surveyor().survey(source.read, volume.size, is_live=False).files
            versions.add(file.version)
            tool("mount", "-o", "loop", volume.image, volume.root)
    assert len(versions) == 2


def test_damaged_image_is_surveyed_or_refused(volume):
    rng, outcomes = random.Random(seed_of_run(0)), set()
    for _ in range(12):
        change(volume.root, rng)

    def read(offset, length):
        data = bytearray(source.read(offset, length))
        for _ in range(length // 100 + (length and rng.random() < 0.05)):
            data[rng.randrange(length)] = rng.choice((0, 255, rng.randrange(256)))
        return bytes(data)

    with volume.frozen(), open_raw(volume.image) as source:
        for _ in range(500):
            try:
                outcomes.add(type(ext4.Surveyor().survey(read, volume.size, is_live=False)))
            except ext4.UnsupportedError as err:
                outcomes.add(type(err))
    assert outcomes == {ext4.Survey, ext4.UnsupportedError}
