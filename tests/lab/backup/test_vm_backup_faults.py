"""``vzdump`` of a guest that writes and discards, while the node loses power and the target fails.

The target is an ext4 file system in an image file. At a power cut it keeps only what the kernel had written
to that file, so everything that was not flushed is lost.
"""

import contextlib
import itertools
import json
import random
import shutil
from pathlib import Path

import pytest

from lab.cluster import wait_mounted
from lab.roots.qemu_release import PROGRAM, VERSIONS, ensure_qemu_root, launcher
from lab.roots.releases import node_suite
from lab.waiting import wait_for
from quorate.tasks import Upid
from tests.real.backup.support_backup import unpack
from tests.real.vms.support_writer import CLUSTER, Writer

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

SECONDS = 300
SHARED, TARGET, DUMP = "/srv/shared", "/srv/nas", "/srv/nas/dump"
DISKS = ("scsi0", "virtio1")
KEEP = 2
SET_UP = f"""
truncate -s 128M {SHARED}/nas.img; mkfs.ext4 -q -m0 -E lazy_itable_init=0 {SHARED}/nas.img; mkdir {TARGET}
pvesm add dir disks --path {SHARED} --content images
pvesh set /cluster/notifications/matchers/default-matcher --disable 1
qm create 100 --memory 32 --kvm 0 --vga none --scsihw virtio-scsi-single \\
    --scsi0 disks:0.00390625,format=raw,discard=on --virtio1 disks:0.00390625,format=raw,discard=on \\
    --args '-bios {SHARED}/bios -qmp unix:{SHARED}/writer,server=on,wait=off'
"""
MOUNT = f"mount -o loop,commit=600 {SHARED}/nas.img {TARGET}"
BLOCKING_HOOK = f'#!/bin/sh\n[ "$1" != backup-end ] || {{ touch {SHARED}/reached; sleep 3600; }}\n'
IMPATIENT_VZDUMP = (
    "import sys; from quorate.storage import stall; from quorate.cli.commands import vzdump;"
    " stall.STALL_TIMEOUT = 30; sys.exit(vzdump.main(sys.argv[1:]))"
)
RESIDENT_VZDUMP = """
import json, sys
from quorate.backup import run
from quorate.backup.vm import source as vm_source
from quorate.cli.commands import vzdump
for line in sys.stdin:
    print("exit status", vzdump.main(json.loads(line)), flush=True)
"""
"""Saves Python's start, which is most of the time of a small backup."""
PYTHON = "/opt/quorate/.venv/bin/python"
VZDUMP = ["vzdump", "100", "--storage", "nas", "--notes-template", "{{vmid}}"]


class Site:
    """One node with the VM and its target. The test sees the node's `SHARED` as ``shared``."""

    def __init__(self, node, shared):
        self.node, self.shared = node, shared
        self._resident = None
        self.archives = []
        """The names that the storage must list."""
        (shared / "bios").write_bytes(b"\xf4" * 65536)
        (shared / "hook").write_text(BLOCKING_HOOK)
        (shared / "hook").chmod(0o755)
        node.bind_at_start(shared, SHARED)
        node.mount(shared, SHARED)
        wait_mounted(node)
        self.sh(SET_UP + MOUNT)
        options = f"--content backup --is_mountpoint 1 --prune-backups keep-last={KEEP}"
        self.sh(f"pvesm add dir nas --path {TARGET} {options}")
        generator = random.Random(1)
        for path in self._images().values():
            path.write_bytes(generator.randbytes(64 * CLUSTER))
        self.writer = Writer(self.disks(), seed=1)
        self.writer.path = str(shared / "writer")

    def sh(self, script):
        return self.node.run(["sh", "-ec", script], timeout=SECONDS).stdout

    def disks(self):
        return {key: path.read_bytes() for key, path in self._images().items()}

    def back_up(self, *options):
        """Run a backup, and compare the archive with the disks of one moment."""
        with self.writer.running(pause=0.005):
            self.writer.advance(5)
            first = self.writer.done
            log = self._run_resident([*VZDUMP[1:], "--bwlimit", "8192", *options])
            last = self.writer.done
        name = Path(log.partition("creating vzdump archive '")[2].partition("'")[0]).name
        self.archives = [*self.archives, name][-KEEP:]
        self.sh(f"cp {DUMP}/{name} {SHARED}/copy")
        assert self.writer.moment_of(unpack(self.shared / "copy")[1], first, last) is not None, log
        self.assert_clean()

    def assert_listed(self):
        """The storage lists exactly the good archives, and these are intact."""
        listing = json.loads(self.sh("pvesh get /nodes/n1/storage/nas/content --output-format json"))
        assert sorted((Path(row["volid"]).name, row["notes"]) for row in listing) == [
            (name, "100") for name in self.archives
        ]
        self.sh(f"cd {DUMP}; sha256sum -c {' '.join(f'{name}.sha256' for name in self.archives)}")

    def assert_clean(self):
        listing = self.sh(f"mkdir -p {DUMP}; ls -A {DUMP}; ls -A /var/lib/vzdump")
        files = [name for name in listing.split() if not name.endswith(".log")]
        assert files == [name + suffix for name in self.archives for suffix in ("", ".notes", ".sha256")]
        assert not self._is_locked()

    def cut_power_while_writing(self):
        self.sh("systemctl mask pvescheduler; sync /etc/systemd/system")  # leave the file to the next run
        with self._slow_backup():
            self.sh(f"sync {DUMP}/*.dat")  # as write-back would, so that there is a partial file to remove
            self._cut_power()
        assert self.sh(f"find {DUMP} -name '*.dat'")

    def cut_power_before_pruning(self):
        with (
            self.writer.running(pause=0.005),
            self.node.start_process([*VZDUMP, "--script", f"{SHARED}/hook"]),
        ):
            wait_for((self.shared / "reached").exists, timeout=SECONDS, what="the hook")
            (self.shared / "reached").unlink()
            self.archives.append(self.sh(f"cd {DUMP}; ls *.vma").split()[-1])
            self._cut_power()

    def cut_power_after_pruning(self):
        """The deletion of the oldest archive may be undone; the newest must have survived."""
        oldest = self.archives[0]
        self.back_up()
        self._cut_power(before_check=f"rm -f {DUMP}/{oldest}*")

    def kill_worker(self):
        with self._slow_backup():
            self.sh(f"kill -KILL {Upid.parse(self.node.read_file('/run/vzdump.pid').strip()).pid}")
            self.writer.advance(50)
            self.sh("flock /run/vzdump.lock true")
        self.assert_listed()
        self.assert_clean()

    def fill_target(self):
        self.sh(f"fallocate -l $(($(df -B1 --output=avail {TARGET} | tail -n1) - 1048576)) {TARGET}/filler")
        with self.writer.running(pause=0.005):
            result = self.node.run(VZDUMP, check=False, timeout=SECONDS)
        assert (result.returncode, "No space left on device" in result.stdout) == (255, True), result
        self.assert_listed()
        self.assert_clean()
        self.sh(f"rm {TARGET}/filler")

    def hang_target(self):
        """The guest writes, and is unlocked, while every write to the target blocks in the kernel."""
        with self._slow_backup([PYTHON, "-c", IMPATIENT_VZDUMP], bwlimit=128) as process:
            self.sh(f"mountpoint {TARGET}; fsfreeze --freeze {TARGET}")
            try:
                self.writer.advance(200)
                status = process.wait(SECONDS)
                self.writer.advance(20)
                assert not self._is_locked()
            finally:
                self.sh(f"fsfreeze --unfreeze {TARGET}")
            log = process.stdout.read()
        assert (status, "made no progress for 30 s" in log) == (255, True), log
        self.assert_listed()

    def close(self):
        if self._resident is not None:
            self._resident.kill()
            self._resident = None

    def _run_resident(self, argv):
        self._resident = self._resident or self.node.start_process([PYTHON, "-c", RESIDENT_VZDUMP])
        print(json.dumps(argv), file=self._resident.stdin, flush=True)
        log = ""
        while "exit status" not in log and (line := self._resident.stdout.readline()):
            log += line
        assert log.endswith("exit status 0\n"), log
        return log

    @contextlib.contextmanager
    def _slow_backup(self, program=("vzdump",), bwlimit=64):
        """Yield once a part of the archive is written."""
        argv = [*program, *VZDUMP[1:], "--bwlimit", str(bwlimit)]
        with self.writer.running(pause=0.005), self.node.start_process(argv) as process:
            find = f"find {DUMP} -name '*.dat' -size +64k"
            wait_for(lambda: self.sh(find), timeout=SECONDS, what="the partial archive")
            assert self._is_locked()
            yield process

    def _cut_power(self, before_check="true"):
        image, survivor = self.shared / "nas.img", self.shared / "nas.next"

        def is_copy_exact():  # requests that the device had accepted may complete meanwhile
            shutil.copyfile(image, survivor)
            return survivor.read_bytes() == image.read_bytes()

        self.node.freeze()
        wait_for(is_copy_exact, timeout=SECONDS, what="the target's device to be idle")
        self.node.power_cut()
        self.close()
        survivor.replace(image)
        self.node.power_on()
        wait_mounted(self.node)
        self.sh(f"{MOUNT}; {before_check}")
        assert not self._is_locked()
        self.assert_listed()
        self.writer.restart_from(self.disks())
        self.sh("qm start 100")

    def _is_locked(self):
        return "lock: backup" in self.node.read_file("/etc/pve/local/qemu-server/100.conf")

    def _images(self):
        return {key: self.shared / f"images/100/vm-100-disk-{n}.raw" for n, key in enumerate(DISKS)}


@pytest.mark.parametrize(
    "suite",
    [suite for suite in VERSIONS if VERSIONS[suite] >= VERSIONS[node_suite()]],
    ids=lambda suite: "qemu{}.{}".format(*VERSIONS[suite]),
)
def test_50_backups_are_exact_with_power_cuts_kills_and_a_failing_target_in_between(
    new_lab, tmp_path_factory, allow_warnings, request, suite
):
    allow_warnings("removed left over backup lock")
    allow_warnings("storage 'nas'")  # it is mounted only after the boot
    root = None if suite == node_suite() else ensure_qemu_root(suite)
    (node,) = new_lab(nodes=1, seen={str(root): str(root)} if root else {}).nodes
    if root:
        node.write_file(PROGRAM, launcher(root))
    assert "version {}.{}".format(*VERSIONS[suite]) in node.run([PROGRAM, "--version"]).stdout
    site = Site(node, tmp_path_factory.mktemp("site"))
    request.addfinalizer(site.close)
    site.sh("qm start 100")
    faults = itertools.cycle(
        (
            site.cut_power_while_writing,
            site.kill_worker,
            site.cut_power_before_pruning,
            site.fill_target,
            site.cut_power_after_pruning,
            site.hang_target,
        )
    )
    for number, compressor in zip(range(50), itertools.cycle(("0", "zstd", "gzip", "lzo", "zstd"))):
        site.back_up("--compress", compressor)
        if number % 6 == 2:
            next(faults)()
    site.sh("qm stop 100")
    done = site.writer.done
    assert site.writer.moment_of(site.disks(), done, done) is not None


def test_archive_on_standard_output_is_restored_from_standard_input(new_lab, tmp_path_factory):
    site = Site(new_lab(nodes=1).nodes[0], tmp_path_factory.mktemp("site"))
    site.sh("qm start 100")
    for compressor in ("0", "gzip", "lzo", "zstd"):
        site.sh(f"vzdump 100 --stdout --compress {compressor} | qmrestore - 101")
        restored = [path.read_bytes() for path in sorted(site.shared.glob("images/101/*"))]
        assert restored == list(site.disks().values()), compressor
        site.sh("qm destroy 101")
    script = "vzdump 100 --stdout | head -c 100000 | qmrestore - 101; echo ${PIPESTATUS[@]}"
    assert site.node.run(["bash", "-c", script], timeout=SECONDS).stdout.endswith("255 0 255\n")
    assert list(site.shared.glob("images/101/*")) == []
    site.assert_clean()
