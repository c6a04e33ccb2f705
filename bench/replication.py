"""The part `replication`: what a run by dirty bitmaps costs, and whether a schedule of 10 s holds."""

from __future__ import annotations

import json
import random
import shlex
from contextlib import closing
from itertools import pairwise
from pathlib import Path

from bench import lines
from bench.cluster import used_by_nodes
from bench.measure import Figures, Report
from bench.plain_qemu import Monitor
from lab import Lab, LabError, Node, wait_for
from lab.cluster import form_cluster
from lab.guests.checking_guest import Pace, qemu_arguments
from lab.guests.checking_vm import PYTHON, ROM, CheckingVM

MIB = 1 << 20
TIMEOUT = 600.0
SCHEDULED_RUNS = 7
_STATE = "var/lib/pve-manager/pve-replication-state.json"
_WORKER = """
import sys
from quorate.guests.core.replicas.jobs import find_job
from quorate.guests.replication.run import Runner
from quorate.guests.workflows.virtual_machine import VirtualMachine
from quorate.node.host import Host
host = Host()
job = find_job(host.cfs, sys.argv[1])
runner = Runner(host, VirtualMachine(host, job.guest))
for _ in sys.stdin:
    runner.run(job)
    print("done", flush=True)
"""
"""Keeps its connection between runs, like the scheduler's workers."""


def replication(figures: Figures, rounds: int, report: Report) -> None:
    """Measure the CPU time of all processes of two nodes per run, then the intervals of a scheduled job."""
    report("two nodes for replication")
    with Lab(nodes=2) as lab:
        form_cluster(lab, token=None)
        lab.nodes[0].systemctl("stop", "pvescheduler")
        for vmid, gib in enumerate(dict.fromkeys(gib for gib, _ in lines.REPLICATION), 100):
            report(f"runs of a disk of {gib} GiB")
            _measure_runs(figures, lab, vmid, gib, rounds)
        report("a schedule of 10 s")
        _measure_schedule(figures, lab)


def _measure_runs(figures: Figures, lab: Lab, vmid: int, gib: int, rounds: int) -> None:
    source, target = lab.nodes
    socket, job = f"/run/bench-{vmid}.qmp", f"{vmid}-0"
    options = ["--kvm=0", "--memory=32", "--vga=none", "--freeze=1", f"--virtio0=local:{gib}"]
    source.run(["qm", "create", str(vmid), *options, f"--args=-qmp unix:{socket},server=on,wait=off"])
    source.run(["qm", "start", str(vmid)])
    source.run(["pvesr", "create-local-job", job, target.name])
    with (
        closing(Monitor(Path(f"/proc/{source.init}/root{socket}"))) as monitor,
        source.start_process([PYTHON, "-c", _WORKER, job]) as worker,
    ):

        def run() -> float:
            before = used_by_nodes(lab)
            print(file=worker.stdin, flush=True)
            if (answer := worker.stdout.readline()) != "done\n":
                raise LabError(f"The replication run failed: {answer}{worker.stdout.read()}")
            return used_by_nodes(lab) - before

        run()
        for number in range(rounds):
            for (size, change), line in lines.REPLICATION.items():
                if size == gib:
                    _write(monitor, change, gib << 30, number)
                    figures.add_value(line, run())
    source.run(["pvesr", "delete", job, "--force", "1"])
    source.run(["qm", "stop", str(vmid)])


def _write(monitor: Monitor, change: str, size: int, seed: int) -> None:
    scattered = [(block * 4096, 4096) for block in random.Random(seed).sample(range(size // 4096), 100)]
    writes = {"nothing": [], "100 x 4 KiB": scattered, "64 MiB": [(0, 64 * MIB)]}[change]
    for command in (
        *(f"write -q -P {seed % 255 + 1} {offset} {length}" for offset, length in writes),
        "flush",
    ):
        monitor.ask("human-monitor-command", **{"command-line": f'qemu-io drive-virtio0 "{command}"'})


def _measure_schedule(figures: Figures, lab: Lab) -> None:
    source, target = lab.nodes
    vm = CheckingVM(lab.nodes, 200)
    pace = Pace(working_set_mib=1, pages_per_step=16, ticks_per_step=1)
    guest = shlex.join(qemu_arguments(ROM, vm.log, pace, kvm=False))
    vm.create(source, args=guest, kvm=0, cpu="qemu64", virtio0="local:32", virtio1="local:32,format=qcow2")
    vm.start(source)
    source.run(["pvesr", "create-local-job", "200-0", target.name, "--schedule", "*:*:0/10"])
    source.systemctl("start", "pvescheduler")
    durations: dict[int, float] = {}

    def has_enough() -> bool:
        state = _job_state(source, f"local/{target.name}")
        if state.get("fail_count"):
            raise LabError(f"The scheduled job failed: {state.get('error')}")
        if state.get("last_sync") and "pid" not in state:
            durations[int(state["last_sync"])] = state["duration"]
        return len(durations) > SCHEDULED_RUNS + 1

    wait_for(has_enough, timeout=TIMEOUT, period=0.2, what="the scheduled runs")
    starts = sorted(durations)[2:]  # the first copy is not on the schedule, and may delay the next run
    figures.add_value(lines.REPLICATION_INTERVAL, max(later - earlier for earlier, later in pairwise(starts)))
    for start in starts:
        figures.add_value(lines.REPLICATION_DURATION, durations[start])


def _job_state(node: Node, key: str) -> dict[str, float]:
    path = Path(f"/proc/{node.init}/root/{_STATE}")
    return dict(json.loads(path.read_text()).get("200", {}).get(key, {})) if path.exists() else {}
