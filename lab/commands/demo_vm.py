"""A part of `./dev demo`: a VM moves to another node.

With KVM it is the checking guest, which keeps running meanwhile; otherwise the emulated Linux that counts.
"""

from __future__ import annotations

import threading
import time
from pathlib import Path

from lab.errors import LabError
from lab.guests.checking_guest import Pace
from lab.guests.checking_vm import CheckingVM
from lab.guests.tiny_guest import config, count_file, ensure_tiny_guest, install
from lab.node import Node
from lab.progress import Step
from lab.waiting import wait_for

VMID = 100
NAME = "counter"
CHECKING_VMID = 101
GENTLE = Pace(working_set_mib=2, pages_per_step=32, ticks_per_step=5)
BOOT_SECONDS = 180.0
MIGRATION_SECONDS = 180.0
LOOK_SECONDS = 0.002
TOLD = ("migration completed", "migration finished")
"""What of the migration's log is shown."""


def start_a_vm(source: Node, target: Node) -> None:
    """It boots while other things are shown: `move_it` waits for it."""
    ensure_tiny_guest()
    for node in (source, target):
        install(node)
    options = config(NAME, disk="local:0.0625")
    words = [word for key, value in options.items() for word in (f"--{key}", value)]
    source.run(["qm", "create", str(VMID), *words])
    print(f"root@{source.name}:~# qm start {VMID}", flush=True)
    source.run(["qm", "start", str(VMID)], timeout=BOOT_SECONDS)
    show_confinement(source, VMID)


def show_confinement(node: Node, vmid: int) -> None:
    """Print the user of a VM's QEMU. Raises LabError if that is root."""
    uid = node.run(["sh", "-ec", f"ps -o uid= -p $(cat /run/qemu-server/{vmid}.pid)"]).stdout.strip()
    if uid == "0":
        reason = node.run(["qm", "confinement", "show", str(vmid)]).stdout
        raise LabError(f"VM {vmid} runs as root on {node.name}:\n{reason}")
    print(f"  VM {vmid} is confined: its QEMU on {node.name} runs as user {uid}, not as root.", flush=True)


def migrate_checking_guest(source: Node, target: Node) -> None:
    """Start a second VM and migrate it while it writes. Raises LabError if it loses a page or a block."""
    vm = CheckingVM([source, target], CHECKING_VMID)
    with Step(f"Starting VM {vm.vmid}, which keeps rewriting and verifying its RAM and disk"):
        vm.create(source, pace=GENTLE, name="checker", virtio0="local:0.0625")
        vm.start(source)
    command = ["qm", "migrate", str(vm.vmid), target.name, "--online", "--with-local-disks"]
    print(f"root@{source.name}:~# {' '.join(command)}", flush=True)
    for line in source.run(command, timeout=MIGRATION_SECONDS).stdout.splitlines():
        if any(text in line for text in ("average migration speed", *TOLD)):
            print(f"  {line}")
    writes = vm.verify(target)
    print(
        f"  It runs on {target.name}: none of its {writes} flushed writes was lost, and no page of its RAM."
    )


def move_it(source: Node, target: Node) -> None:
    """Raises LabError when a number is missing afterwards, or stands there twice."""
    files = [Path(f"/proc/{node.init}/root{count_file(NAME)}") for node in (source, target)]
    with Step("Waiting until it counts"):
        wait_for(lambda: _size(files[0]) > 20, timeout=BOOT_SECONDS, what="the VM to count")
    command = ["qm", "migrate", str(VMID), target.name, "--online", "--with-local-disks"]
    print(f"root@{source.name}:~# {' '.join(command)}", flush=True)
    with _Watch(files) as watch:
        log = source.run(command, timeout=MIGRATION_SECONDS).stdout
        before = _size(files[1])
        wait_for(lambda: _size(files[1]) > before, timeout=BOOT_SECONDS, what="it to count there")
    for line in log.splitlines():
        if any(text in line for text in TOLD):
            print(f"  {line}")
    here, there = (file.read_text(errors="replace").replace("\r", "") for file in files)
    text = here + there  # a number may have been in the making
    numbers = [int(line) for line in text[: text.rfind("\n")].split()]
    if numbers != list(range(1, len(numbers) + 1)):
        raise LabError(f"The VM lost count between {source.name} and {target.name}.")
    moved = here.count("\n")
    print(f"  It counted to {moved} on {source.name}, and has come to {numbers[-1]} on {target.name}.")
    print(f"  Longest pause: {watch.longest:.2f} s (software emulation: it stands still while memory moves)")


class _Watch:
    """Measures the longest time without a new number, as somebody outside sees it."""

    def __init__(self, files: list[Path]) -> None:
        self._files = files
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._look)
        self.longest = 0.0

    def __enter__(self) -> _Watch:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._thread.join()

    def _look(self) -> None:
        size, since = sum(map(_size, self._files)), time.monotonic()
        while not self._ended.wait(LOOK_SECONDS):
            new, now = sum(map(_size, self._files)), time.monotonic()
            if new != size:
                self.longest, size, since = max(self.longest, now - since), new, now


def _size(file: Path) -> int:
    return file.stat().st_size if file.exists() else 0
