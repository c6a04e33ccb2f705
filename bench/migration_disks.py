"""Migration of local disks: what a nearly empty disk costs, and how fast a full one is mirrored."""

from __future__ import annotations

import itertools
import os
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from bench import lines
from bench.measure import Figures, Report
from bench.observed_vm import ObservedVM, observed_vm
from bench.plain_qemu import SECONDS
from lab import LabError, Node
from lab.guests.checking_guest import Pace
from lab.storage.shared import share

STORAGE = "bench"
MOUNTPOINT = "/mnt/bench"
STORAGE_BYTES = 4 << 30
"""A copy that is not sparse fails here instead of filling the host's disk."""
DATA_BYTES = 1 << 30
EXTENTS = 256
"""The data is spread evenly over the disk, in this many pieces."""
THIN_GIB = 1024
IDLE = Pace(working_set_mib=1, pages_per_step=256, ticks_per_step=25)
_vmids = itertools.count(910)


def add_storage(nodes: Sequence[Node]) -> None:
    """Give each node an ext4 file system in RAM, so that the host's disk limits nothing. Raises LabError."""
    for node in nodes:
        with open(os.memfd_create("bench"), "wb") as image, tempfile.TemporaryDirectory() as directory:  # noqa: PTH123
            image.truncate(STORAGE_BYTES)
            path = f"/proc/{os.getpid()}/fd/{image.fileno()}"
            _run("mkfs.ext4", "-q", "-b", "4096", "-m", "0", path)
            _run("mount", "--no-canonicalize", "-o", "loop", path, directory)
            try:
                share(Path(directory), [node], MOUNTPOINT)
            finally:
                _run("umount", directory)  # the node keeps it, and frees it when it is powered off
    nodes[0].run(["pvesm", "add", "dir", STORAGE, "--path", MOUNTPOINT, "--content", "images"])


def measure_thin(figures: Figures, nodes: Sequence[Node], rounds: int, report: Report) -> None:
    """Add the lines of `lines.THIN`. One disk of each format moves back and forth, so growth would add up."""
    for format_ in ("raw", "qcow2"):
        with _vm_with_data(nodes, THIN_GIB, format_) as vm:
            for online in (True, False):
                if online:
                    vm.start()
                else:
                    vm.qm("stop")
                wire, space = lines.THIN[format_, online]
                for number in range(rounds):
                    report(f"1 TiB, {wire.name.partition(':')[0]}, round {number + 1} of {rounds}")
                    before = _traffic(vm.other)
                    if online:
                        vm.migrate_online("secure")
                    else:
                        vm.migrate_offline()
                    figures.add_value(wire, (_traffic(vm.node) - before) / DATA_BYTES)
                    blocks = int(vm.node.run(["stat", "-c", "%b", _image(vm)]).stdout)
                    figures.add_value(space, blocks * 512 / DATA_BYTES)


def measure_speed(figures: Figures, nodes: Sequence[Node], rounds: int, report: Report) -> None:
    """Add the lines of `lines.MIRRORS`: from the creation of the mirror job until QEMU reports it ready."""
    with _vm_with_data(nodes, DATA_BYTES >> 30, "raw") as vm:
        vm.start()
        for number in range(rounds):
            for kind in sorted(lines.MIRRORS, reverse=number % 2 == 1):
                report(f"disk by {kind}, round {number + 1} of {rounds}")
                source, _ = vm.migrate_online(kind)
                began = source.wait_event("JOB_STATUS_CHANGE", status="created")
                ready = source.wait_event("BLOCK_JOB_READY")
                figures.add_value(lines.MIRRORS[kind], DATA_BYTES / 1e6 / (ready - began))


@contextmanager
def _vm_with_data(nodes: Sequence[Node], gib: int, format_: str) -> Iterator[ObservedVM]:
    """Yield a stopped VM with `DATA_BYTES` on a disk that its guest ignores, and verify them at the end."""
    disk = f"{STORAGE}:{gib},format={format_}"
    with observed_vm(nodes, next(_vmids), IDLE, scsihw="virtio-scsi-pci", scsi0=disk) as vm:
        _each_extent(vm, "write", gib, format_)
        yield vm
        vm.qm("stop")
        _each_extent(vm, "read", gib, format_)


def _each_extent(vm: ObservedVM, operation: str, gib: int, format_: str) -> None:
    """Write or verify a pattern. No transport compresses, so a constant byte costs as much as any data."""
    argv = ["qemu-io", "-f", format_, "-t", "writeback"]
    for extent in range(EXTENTS):
        offset = extent * (gib << 30) // EXTENTS
        argv += ["-c", f"{operation} -q -P {extent % 255 + 1} {offset} {DATA_BYTES // EXTENTS}"]
    vm.node.run([*argv, _image(vm)], timeout=SECONDS)


def _image(vm: ObservedVM) -> str:
    return vm.guest.path(vm.node, vm.guest.config(vm.node)["scsi0"].partition(",")[0])


def _traffic(node: Node) -> int:
    """Return the bytes that the node's NIC has received and sent, with all headers."""
    counters = [f"/sys/class/net/eth0/statistics/{direction}_bytes" for direction in ("rx", "tx")]
    return sum(map(int, node.run(["cat", *counters]).stdout.split()))


def _run(*argv: str) -> None:
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    if done.returncode:
        raise LabError(f"Cannot create the benchmark's storage: {' '.join(argv)}: {done.stderr.strip()}")
