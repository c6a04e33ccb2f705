"""The lines of the part `ha` with fast failover: from a power loss to the guest's first write elsewhere."""

from __future__ import annotations

import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from bench import lines
from bench.measure import Figures, Report
from lab import Lab
from lab.cluster import form_cluster, wait_mounted
from lab.guests.ha import FAILOVER_SECONDS, HaCluster, HaVM
from tests.support.cluster.qdevice import set_up_by_file

VMID = 100
WATCH_SECONDS = 30.0
"""Before the power loss: longer than the age of the replica."""
SHIFT_SECONDS = 3.7
"""Added in each round, so that the power fails at different moments between two replication runs."""


def fast_failover(figures: Figures, rounds: int, report: Report, only: str) -> None:
    """Measure each line with ``only`` in its name. Every round has a new cluster."""
    for (qdevice, is_master), line in lines.HA_FAST.items():
        for number in range(rounds if only in line.name else 0):
            report(f"{line.name}, round {number + 1} of {rounds}")
            with _protected_vm(qdevice=qdevice) as vm:
                watch = qdevice * WATCH_SECONDS + (number + 1) * SHIFT_SECONDS
                seconds, lost = _fail_over(vm, is_master=is_master, watch=watch)
                figures.add_value(line, seconds)
                if qdevice:
                    figures.add_value(lines.HA_FAST_LOSS, lost)
                else:
                    vm.check()


@contextmanager
def _protected_vm(*, qdevice: bool) -> Iterator[HaVM]:
    """Yield a VM on the first node: on shared storage among three nodes, or replicated between two."""
    with tempfile.TemporaryDirectory(prefix="quorate-bench-") as directory, Lab(nodes=3) as lab:
        n1, n2, n3 = lab.nodes
        if not qdevice:
            form_cluster(lab, token=None)
            yield HaCluster(lab, Path(directory)).add_vm(VMID, n1)
            return
        form_cluster(lab, [n1.name, n2.name], token=None)
        wait_mounted(n3)
        set_up_by_file(n1, n3)
        cluster = HaCluster(lab, Path(directory), nodes=[n1, n2], storage=False)
        vm = cluster.add_vm(VMID, n1, managed=False, virtio0="local:0.01")
        n1.run(["qm", "start", str(VMID)])
        n1.run(["ha-manager", "protect", str(VMID), "--max-loss", "15s"], timeout=FAILOVER_SECONDS)
        cluster.wait_started(vm, n1)
        yield vm


def _fail_over(vm: HaVM, *, is_master: bool, watch: float) -> tuple[float, float]:
    """Return the seconds until the first write on another node, and the seconds of writes that were lost."""
    cluster = vm.cluster
    failing, other = cluster.nodes[:2]
    cluster.make_master(failing if is_master else other)
    cluster.enable_fast_failover(failing)
    began = time.monotonic()
    progress = []
    while (now := time.monotonic()) < began + watch:
        progress.append((now, vm.reports(failing)[-1].step))
        time.sleep(0.1)
    failing.power_cut()
    owner, _ = vm.wait_for_failover(failing)
    seconds = time.monotonic() - now
    cluster.wait_started(vm, owner)
    resumed = vm.reports(owner)[0].step
    return seconds, now - max((when for when, step in progress if step < resumed), default=began)
