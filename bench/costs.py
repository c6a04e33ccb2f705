"""One node for the parts on backups, and what a script costs it: CPU time of its whole cgroup, and memory."""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from lab import Lab, Node
from lab.cluster import wait_mounted

SAMPLE_SECONDS = 0.2
SECONDS = 3600.0
_PREPARE = "mkdir -p /etc/pve/nodes/n1/qemu-server; pvesm add dir bench --path /srv/bench --content images"


class Cost(NamedTuple):
    cpu_seconds: float
    megabytes: float
    """The highest resident size that any Python process reached."""
    restic_megabytes: float
    output: str


@dataclass(frozen=True)
class CostedNode:
    node: Node
    cgroup: Path

    def cost(self, script: str) -> Cost:
        before, peaks = self._cpu_seconds(), {"python": 0, "restic": 0}
        with ThreadPoolExecutor(1) as pool:
            done = pool.submit(self.node.run, ["bash", "-ec", script], timeout=SECONDS)
            while not wait([done], SAMPLE_SECONDS).done:
                for program, kib in self._resident_sizes():
                    peaks |= {name: max(peak, kib) for name, peak in peaks.items() if name in program}
        python, restic = (kib * 1024 / 1e6 for kib in peaks.values())
        return Cost(self._cpu_seconds() - before, python, restic, done.result().stdout)

    def _cpu_seconds(self) -> float:
        fields = dict(line.split() for line in (self.cgroup / "cpu.stat").read_text().splitlines())
        return int(fields["usage_usec"]) / 1e6

    def _resident_sizes(self) -> Iterator[tuple[str, int]]:
        for processes in self.cgroup.rglob("cgroup.procs"):
            with contextlib.suppress(OSError):  # the process or its cgroup is gone
                for pid in processes.read_text().split() if "pve-cluster" not in str(processes) else ():
                    program, status = (
                        Path(f"/proc/{pid}/exe").readlink(),
                        Path(f"/proc/{pid}/status").read_text(),
                    )
                    yield program.name, int((status.partition("VmHWM:")[2].split() or ["0"])[0])


@contextlib.contextmanager
def costed_node(packages: Sequence[str] = ()) -> Iterator[CostedNode]:
    """Of our daemons it runs only pmxcfs. It has the storage ``bench`` in /srv."""
    with (
        tempfile.TemporaryDirectory(dir="/var/tmp") as data,
        Lab(nodes=1, daemons=False, packages=packages) as lab,
    ):
        (node,) = lab.nodes
        node.mount(Path(data), "/srv")  # a real file system instead of the node's overlay
        node.systemctl("unmask", "pve-cluster")
        node.systemctl("start", "pve-cluster")
        wait_mounted(node)
        node.run(["sh", "-ec", _PREPARE])
        yield CostedNode(node, lab.record.cgroup / node.name)
