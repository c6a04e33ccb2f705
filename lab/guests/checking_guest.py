"""A firmware guest that keeps rewriting and verifying its RAM and its virtio disks (``lab/guests/firmware``).

This module builds it and interprets its reports and disk images; `lab.guests.checking_vm` runs it in nodes.

The guest counts steps from 1. With D disks, step N writes and flushes one block on disk ``N % D``, in slot
``N // D % SLOTS``, and is reported afterwards. One write is in flight at a time, so the disks of any single
moment are determined by one step number.
"""

from __future__ import annotations

import functools
import re
import shlex
import subprocess
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from lab.errors import LabError
from lab.waiting import wait_for

SOURCES = Path(__file__).with_name("firmware")
PAGE_BYTES = 4096
SECTOR_BYTES = 512
BLOCK_BYTES = 4096
SLOT_BYTES = 65536
"""A qcow2 cluster and a mirror job's granularity: copying one block never repairs its neighbour."""
SLOTS = 64
USED_BYTES = SLOTS * SLOT_BYTES
"""The guest touches only this much at the start of each disk."""
FILLER = 0xA5
RAM_ADDRESS = 0x100000
"""Start of the working set."""
SETTINGS_ADDRESS = 0x1000
REPORT_PORT = 0x402
TICKS_PER_SECOND = 250
"""The guest sleeps until the next tick while it waits for a disk."""
PROBE_SECONDS = 60.0
"""The first report takes a fraction of a second on an idle machine."""
NO_KVM = "this host's KVM does not run the checking guest"
"""The reason of the tests that skip without it."""

_SHARED = {
    "BLOCK_BYTES": BLOCK_BYTES,
    "SLOT_BYTES": SLOT_BYTES,
    "SLOTS": SLOTS,
    "FILLER": FILLER,
    "RAM_ADDRESS": RAM_ADDRESS,
    "SETTINGS_ADDRESS": SETTINGS_ADDRESS,
    "REPORT_PORT": REPORT_PORT,
    "TICKS_PER_SECOND": TICKS_PER_SECOND,
}
_COMPILE = (
    "gcc -m16 -march=i386 -Os -Wall -Werror -ffreestanding -nostdlib -static -fno-pic -no-pie"
    " -fno-stack-protector -fcf-protection=none -fno-jump-tables -fno-asynchronous-unwind-tables"
    " --param=min-pagesize=0 -Wl,--build-id=none,--oformat=binary"
)
_REPORT = re.compile(r">([0-9a-f]+) ([0-9a-f]+) ([0-9a-f]+) ([0-9a-f]+)\n")


class CorruptionError(LabError):
    """The guest's RAM or disks do not hold what it wrote."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Pace:
    """How hard the guest works. A step also takes up to three ticks for its disk."""

    working_set_mib: int = 4
    pages_per_step: int = 32
    ticks_per_step: int = 1
    ballast_mib: int = 0
    """RAM that the guest writes once, before its first step, and does not verify."""


@dataclass(frozen=True, slots=True, order=True)
class Report:
    """A completed step, with the totals since the guest booted."""

    step: int
    passes: int
    bad_pages: int
    bad_blocks: int


@functools.cache
def firmware() -> bytes:
    """Compile the ROM. Raises LabError."""
    with tempfile.TemporaryDirectory(prefix="quorate-firmware-") as scratch:
        rom = Path(scratch, "checker.rom")
        argv = [*_COMPILE.split(), *(f"-D{name}={value}" for name, value in _SHARED.items())]
        argv += ["-T", "rom.ld", "start.S", "checker.c", "-o", str(rom)]
        try:
            subprocess.run(argv, cwd=SOURCES, check=True, capture_output=True, text=True)
        except FileNotFoundError as err:
            raise LabError("Cannot build the checking guest: gcc is missing. Run ./dev setup.") from err
        except subprocess.CalledProcessError as err:
            raise LabError(f"Cannot build the checking guest: {shlex.join(argv)}\n{err.stderr}") from err
        return rom.read_bytes()


def qemu_arguments(rom: str | Path, log: str | Path, pace: Pace, *, kvm: bool = True) -> list[str]:
    """Return the QEMU arguments that run the ROM and append its reports to ``log``."""
    argv = ["-bios", str(rom), "-machine", f"accel={'kvm' if kvm else 'tcg'}"]
    if not kvm:  # an emulated local APIC drops the timer's interrupts even after the guest has disabled it
        argv += ["-global", "x86_64-cpu.apic=off"]
    argv += ["-chardev", f"file,id=reports,path={log},append=on"]
    argv += ["-device", f"isa-debugcon,iobase={REPORT_PORT:#x},chardev=reports"]
    pages, ballast = ((mib << 20) // PAGE_BYTES for mib in (pace.working_set_mib, pace.ballast_mib))
    settings = (pages, pace.pages_per_step, pace.ticks_per_step, ballast)
    for index, value in enumerate(settings):
        if value:  # the loader refuses 0, which the RAM holds anyway
            argv += ["-device", f"loader,addr={SETTINGS_ADDRESS + 4 * index:#x},data={value},data-len=4"]
    return argv


@functools.cache
def kvm_runs_guest() -> bool:
    """Return whether QEMU can use this host's KVM. Raises LabError if it can but the guest stays silent."""
    with tempfile.TemporaryDirectory(prefix="quorate-firmware-") as scratch:
        rom, log = Path(scratch, "checker.rom"), Path(scratch, "reports")
        rom.write_bytes(firmware())
        log.touch()
        argv = ["qemu-system-x86_64", "-nodefaults", "-display", "none", "-m", "16"]
        with subprocess.Popen([*argv, *qemu_arguments(rom, log, Pace())], stderr=subprocess.DEVNULL) as qemu:
            try:
                wait_for(
                    lambda: qemu.poll() is not None or len(parse_reports(log.read_text())) > 1,
                    timeout=PROBE_SECONDS,
                    what="the checking guest's first reports",
                )
                return qemu.poll() is None
            finally:
                qemu.kill()


def parse_reports(log: str) -> list[Report]:
    """Parse a log. A line that a migration split between two nodes is left out."""
    return [Report(*(int(field, 16) for field in fields)) for fields in _REPORT.findall(log)]


def check_reports(reports: Sequence[Report]) -> None:
    """Raise CorruptionError if the guest found an error, or ran a step twice (as two copies of it would)."""
    seen: set[int] = set()
    for report in sorted(reports):
        if report.bad_pages or report.bad_blocks:
            raise CorruptionError(
                f"by step {report.step} the guest found {report.bad_pages} bad pages"
                f" and {report.bad_blocks} bad blocks"
            )
        if report.step in seen:
            raise CorruptionError(f"the guest ran step {report.step} twice")
        seen.add(report.step)


def check_disks(disks: Sequence[bytes], *, acknowledged: int = 0) -> int:
    """Return the step after which the guest's disks looked like this. ``disks``: their first `USED_BYTES`.

    Raises CorruptionError if they hold no single point in time, or one before step ``acknowledged``.
    """
    blocks = {
        (number, slot): disk[slot * SLOT_BYTES :][:BLOCK_BYTES]
        for number, disk in enumerate(disks)
        for slot in range(SLOTS)
    }
    last = max(_stamp(block) for block in blocks.values())
    if last < acknowledged:
        raise CorruptionError(f"the disks end at step {last}, but step {acknowledged} was flushed")
    count = len(disks)
    for step in range(last, last - count * SLOTS, -1):
        number, slot = step % count, step // count % SLOTS
        if blocks[number, slot] != _block(step):
            raise CorruptionError(
                f"the disks reach step {last}, but slot {slot} of disk {number} lacks the block of step"
                f" {max(step, 0)} (it is stamped {_stamp(blocks[number, slot])})"
            )
    return last


def _block(step: int) -> bytes:
    """Return what a step writes; a slot that no step has reached holds zeros."""
    if step < 1:
        return bytes(BLOCK_BYTES)
    sector = step.to_bytes(4, "little").ljust(SECTOR_BYTES, bytes([FILLER]))
    return sector * (BLOCK_BYTES // SECTOR_BYTES)


def _stamp(block: bytes) -> int:
    return int.from_bytes(block[:4], "little")
