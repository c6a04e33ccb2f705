"""The part `health`: the CPU share of the health checks, and the time to serve the verdict over HTTPS."""

from __future__ import annotations

import json
import time

from bench import lines
from bench.measure import Figures, Report
from bench.pct import cpu_seconds
from bench.priorities import place, prefer
from bench.web import NO_HISTORY
from lab import Lab, Node, wait_for
from lab.cluster import form_cluster
from lab.errors import LabError

GUESTS = 10_000
IDLE_SECONDS = 300
"""Covers one run of the checks that run every five minutes."""
BUSY_SECONDS = 120
REQUESTS = 10
PAUSE_SECONDS = 3
"""As a polling client has: longer than the server keeps the cluster's state."""
ADD_VMS = 'cd /etc/pve/qemu-server; for i in $(seq $0 3 $1); do echo "name: vm$i" > $i.conf; done'
TOKEN = """pveum user add monitor@pve; pveum acl modify / --users monitor@pve --roles PVEAuditor
pveum user token add monitor@pve bench --privsep 0 --output-format json"""


def health(figures: Figures, rounds: int, report: Report) -> None:
    with Lab(nodes=3) as lab:
        for node in lab.nodes:  # or their one disk would be busy with 40 GB of new RRD files
            node.run(["sh", "-c", NO_HISTORY])
        form_cluster(lab, token=None)
        first = lab.nodes[0]
        _wait_assessed(first, 0)
        report(f"health of an idle node, {IDLE_SECONDS} s")
        figures.add_value(lines.HEALTH_IDLE, _cpu_percent(first, IDLE_SECONDS))
        report(f"creating {GUESTS} VMs")
        for index, node in enumerate(lab.nodes):
            node.run(["sh", "-ec", ADD_VMS, str(100 + index), str(99 + GUESTS)], timeout=600)
        _wait_assessed(first, GUESTS)
        figures.add_value(lines.HEALTH_BUSY, _cpu_percent(first, BUSY_SECONDS))
        secret = json.loads(first.run(["sh", "-ec", TOKEN]).stdout)["value"]
        curl = ["curl", "-fksS", "-w", "\n%{time_appconnect} %{time_total}", "-H", "@-"]
        place(lab, apart=True)  # the guests' status messages keep all three Corosyncs busy
        prefer(lab, first)
        for _ in range(rounds * REQUESTS):
            time.sleep(PAUSE_SECONDS)
            header = f"Authorization: PVEAPIToken=monitor@pve!bench={secret}"
            result = first.run([*curl, "https://localhost:8006/api2/json/cluster/health"], input=header)
            body, _, times = result.stdout.rpartition("\n")
            if not _covers(json.loads(body)["data"]["guests"], GUESTS):
                raise LabError(f"the verdict does not cover every guest: {body}")
            connected, done = map(float, times.split())
            figures.add(lines.HEALTH_VERDICT, done - connected)


def _covers(counts: dict[str, int], guests: int) -> bool:
    return (counts["total"], counts["unknown"]) == (guests, 0)


def _wait_assessed(node: Node, guests: int) -> None:
    def is_assessed() -> bool:
        result = node.run(["pvecm", "health", "--refresh", "--output-format=json"], check=False, timeout=120)
        if not result.stdout:
            raise LabError(result.stderr)
        counts = json.loads(result.stdout)["guests"]
        return "NODE_SILENT" not in result.stdout and _covers(counts, guests)

    wait_for(is_assessed, timeout=300, period=5, what="a report on every guest")


def _cpu_percent(node: Node, seconds: int) -> float:
    """Measure the unit's cgroup, which includes the programs that the checks start."""
    before, started = cpu_seconds(node, "system.slice/pve-health.service"), time.monotonic()
    time.sleep(seconds)
    return (
        100 * (cpu_seconds(node, "system.slice/pve-health.service") - before) / (time.monotonic() - started)
    )
