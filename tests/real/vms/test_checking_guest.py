"""The checking guest notices damage to its RAM and disks, and so do the checks from outside."""

from __future__ import annotations

import os
import subprocess
from contextlib import contextmanager

import pytest

from bench.plain_qemu import Monitor
from lab import wait_for
from lab.guests.checking_guest import (
    BLOCK_BYTES,
    NO_KVM,
    RAM_ADDRESS,
    SLOT_BYTES,
    SLOTS,
    USED_BYTES,
    CorruptionError,
    Pace,
    check_disks,
    check_reports,
    firmware,
    kvm_runs_guest,
    parse_reports,
    qemu_arguments,
)
from lab.roots.qemu_release import PROGRAM, launcher
from tests.real.vms.support_qemu10 import qemu_suite as qemu_suite

pytestmark = pytest.mark.real

TIMEOUT = 120.0
LAP = 2 * SLOTS


class Guest:
    """The guest with two disks, on QEMU alone."""

    def __init__(self, directory):
        self.directory = directory
        self.log = directory / "reports"
        self.images = [directory / f"disk{number}" for number in range(2)]
        (directory / "rom").write_bytes(firmware())
        for image in self.images:
            image.write_bytes(bytes(USED_BYTES))

    @contextmanager
    def running(self, *options, program=PROGRAM):
        self.log.write_text("")
        socket = self.directory / "qmp"
        argv = [program, *options, "-nodefaults", "-display", "none", "-m", "16", "-cpu", "host"]
        argv += ["-qmp", f"unix:{socket},server=on,wait=off"]
        argv += qemu_arguments(self.directory / "rom", self.log, Pace(ticks_per_step=0))
        for image in self.images:
            argv += ["-drive", f"file={image},format=raw,if=virtio,cache=unsafe"]
        with subprocess.Popen(argv) as process:
            try:
                wait_for(self.reports, timeout=TIMEOUT, what="the first report")
                self.pid, self.monitor = process.pid, Monitor(socket)
                try:
                    yield
                finally:
                    self.monitor.close()
            finally:
                process.kill()

    def reports(self):
        return parse_reports(self.log.read_text())

    def run_steps(self, count):
        """Let it take at least so many steps, then pause it."""
        last = self.reports()[-1].step + count
        self.monitor.ask("cont")
        wait_for(lambda: self.reports()[-1].step >= last, timeout=TIMEOUT, what=f"step {last}")
        self.monitor.ask("stop")

    def disks(self):
        return [image.read_bytes() for image in self.images]


@pytest.fixture
def guest(tmp_path):
    if not kvm_runs_guest():
        pytest.skip(NO_KVM)
    return Guest(tmp_path)


def test_guest_continues_from_its_disks_after_a_crash(guest):
    with guest.running():
        guest.run_steps(LAP)
    check_reports(guest.reports())
    last = check_disks(guest.disks(), acknowledged=guest.reports()[-1].step)
    with guest.running():
        guest.run_steps(10)
    assert guest.reports()[0].step == last + 1
    check_reports(guest.reports())


@pytest.mark.parametrize("size", [128, 256, 1024])
def test_guest_uses_the_queue_size_of_the_device(guest, qemu_suite, size):
    program = PROGRAM
    if (root := qemu_suite[1]) is not None:
        program = guest.directory / "qemu"
        program.write_text(launcher(root))
        program.chmod(0o755)
    with guest.running("-global", f"virtio-blk-device.queue-size={size}", program=program):
        guest.run_steps(LAP)
    check_reports(guest.reports())
    check_disks(guest.disks(), acknowledged=guest.reports()[-1].step)


def test_corrupt_page_is_reported(guest):
    with guest.running():
        guest.run_steps(40)
        check_reports(guest.reports())
        reply = guest.monitor.ask("human-monitor-command", **{"command-line": f"gpa2hva {RAM_ADDRESS:#x}"})
        with open(f"/proc/{guest.pid}/mem", "wb", buffering=0) as memory:  # noqa: PTH123
            os.pwrite(memory.fileno(), bytes(4), int(reply.split()[-1], 16))
        guest.run_steps(80)
    with pytest.raises(CorruptionError, match="1 bad pages and 0 bad blocks"):
        check_reports(guest.reports())


def test_dropped_write_is_found_from_outside_and_by_the_guest(guest):
    with guest.running():
        guest.run_steps(10)
        step = guest.reports()[-1].step - 2
        with guest.images[step % 2].open("r+b") as image:
            os.pwrite(image.fileno(), bytes(BLOCK_BYTES), step // 2 % SLOTS * SLOT_BYTES)
        with pytest.raises(CorruptionError, match=f"lacks the block of step {step} "):
            check_disks(guest.disks())
        guest.run_steps(LAP)
    with pytest.raises(CorruptionError, match="0 bad pages and 1 bad blocks"):
        check_reports(guest.reports())


def test_stale_or_mismatched_disks_and_repeated_steps_are_rejected(guest):
    with guest.running():
        guest.run_steps(10)
        earlier = guest.disks()
        guest.run_steps(10)
    with pytest.raises(CorruptionError, match="was flushed"):
        check_disks(earlier, acknowledged=guest.reports()[-1].step)
    with pytest.raises(CorruptionError, match="of disk 0 lacks"):
        check_disks([earlier[0], guest.disks()[1]])
    with pytest.raises(CorruptionError, match="twice"):
        check_reports(guest.reports() * 2)
