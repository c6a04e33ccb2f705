"""Observes the workload of the Debian guest from outside the nodes, and verifies the guest's disk."""

from __future__ import annotations

import queue
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path

from lab import Lab, wait_for
from lab.guests.debian_guest import ROOT_OFFSET
from lab.node import Node
from tests.lab.vms import support_debian_workload as workload

STALL_SECONDS = 900.0
"""Limit for any wait without progress. The guest's CPU is emulated, and the machine may be busy."""


class Observer:
    """Runs the workload over one SSH connection from the switch, and records its acknowledgements.

    SSH never reconnects, so every acknowledgement has arrived over the same TCP connection.
    """

    def __init__(self, ssh: subprocess.Popen[str]) -> None:
        self._ssh = ssh
        self._times: list[float] = []
        self._unexpected: list[str] = []

    @property
    def acknowledged(self) -> int:
        """The number of rounds whose blocks the guest has flushed."""
        return len(self._times)

    def read(self) -> None:
        for line in self._ssh.stdout:
            if line == f"{self.acknowledged}\n":
                self._times.append(time.monotonic())
            else:
                self._unexpected.append(line)

    def wait_for_rounds(self, count: int) -> None:
        """Wait for ``count`` more rounds; fail if the connection or the workload ends."""
        for goal in range(self.acknowledged + 1, self.acknowledged + count + 1):
            wait_for(lambda goal=goal: self._reached(goal), timeout=STALL_SECONDS, what=f"round {goal}")

    def longest_gap(self, since: int) -> float:
        """Return the longest time between two acknowledgements after round ``since``."""
        return max(after - before for before, after in pairwise(self._times[since - 1 :]))

    def _reached(self, goal: int) -> bool:
        assert not self._unexpected, "".join(self._unexpected)
        assert self._ssh.poll() is None, "the connection to the guest was closed"
        return self.acknowledged >= goal


@contextmanager
def observed_workload(lab: Lab, ssh_argv: list[str]) -> Iterator[Observer]:
    argv = ["ip", "netns", "exec", lab.record.switch_netns, *ssh_argv, "python3", "-"]
    with (
        Path(workload.__file__).open() as source,
        subprocess.Popen(
            argv, stdin=source, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        ) as ssh,
    ):
        observer = Observer(ssh)
        reader = threading.Thread(target=observer.read)
        reader.start()
        try:
            yield observer
        finally:
            ssh.kill()
            reader.join()


def follow(node: Node, argv: list[str]) -> Iterator[str]:
    """Run a command that must succeed, and yield its output as it arrives; fail if it stays silent."""
    print(f"{node.name}# {' '.join(argv)}", flush=True)
    lines: queue.SimpleQueue[str] = queue.SimpleQueue()
    with node.start_process(argv) as process:

        def read() -> None:
            for line in process.stdout:
                lines.put(line)
            lines.put("")

        threading.Thread(target=read, daemon=True).start()
        while line := lines.get(timeout=STALL_SECONDS):
            print(line, end="", flush=True)
            yield line
        assert process.wait(STALL_SECONDS) == 0, f"{' '.join(argv)} failed"


class DiskCopy:
    """A copy of the root file system in a disk image or in one of its snapshots, read with e2fsprogs."""

    def __init__(self, qcow2: Path, snapshot: str | None = None) -> None:
        disk = qcow2.with_name("disk.raw")
        self._raw = qcow2.with_name(f"{snapshot or 'current'}.ext4")
        _run("qemu-img", "check", qcow2)
        _run("qemu-img", "convert", *(["-l", snapshot] if snapshot else []), "-O", "raw", qcow2, disk)
        partition = f"driver=raw,offset={ROOT_OFFSET},file.filename={disk}"
        _run("qemu-img", "convert", "--image-opts", partition, "-O", "raw", self._raw)
        disk.unlink()

    def needs_recovery(self) -> bool:
        """Whether the file system was in use, that is neither frozen nor unmounted."""
        return b"needs_recovery" in self._debugfs("features")

    def recover(self) -> None:
        """Replay the journal as the next boot would; fail if the file system is inconsistent after that."""
        _run("e2fsck", "-p", "-E", "journal_only", self._raw)
        _run("e2fsck", "-fn", self._raw)

    def damaged_blocks(self, acknowledged: int) -> list[tuple[str, int]]:
        log, ring = (
            self._debugfs(f"cat {workload.DIRECTORY}/{name}") for name in (workload.LOG, workload.RING)
        )
        return workload.damaged_blocks(log, ring, acknowledged)

    def overwrite(self, name: str, slot: int, data: bytes) -> None:
        """Replace a block of one of the workload's files."""
        block = int(self._debugfs(f"bmap {workload.DIRECTORY}/{name} {slot}"))
        with self._raw.open("r+b") as disk:
            disk.seek(block * workload.BLOCK)
            disk.write(data)

    def _debugfs(self, request: str) -> bytes:
        return _run("debugfs", "-R", request, self._raw)


def _run(*argv: str | Path) -> bytes:
    done = subprocess.run(argv, capture_output=True, check=False, timeout=STALL_SECONDS)
    assert done.returncode == 0, (done.stdout + done.stderr).decode(errors="replace")
    return done.stdout
