"""The part `boot`: CPU time of our units after a node is switched on, against an earlier commit."""

from __future__ import annotations

import json
import time

from bench import lines
from bench.compare import clone_of
from bench.measure import Figures, Report
from lab import Lab, Node
from lab.cluster import form_cluster, wait_api
from lab.roots.base import ROOT_PASSWORD

WINDOW_SECONDS = 60
"""Includes the health daemon's delayed start, so that postponed work does not count as a gain."""
UNITS = ("pve*.service", "qmeventd.service")
API = "https://localhost:8006/api2/json"
FIRST_REQUESTS = ("cluster/resources", "nodes/n1/qemu", "nodes/n1/storage")


def boot(figures: Figures, rounds: int, report: Report) -> None:
    with (
        clone_of(lines.BOOT_BASELINE) as baseline,
        Lab(nodes=1, boot=[], clone=baseline) as before,
        Lab(nodes=1, boot=[]) as now,
    ):
        for lab in (before, now):  # not measured: generating RSA keys takes a random time
            lab.power_on()
            form_cluster(lab, token=None)
            lab.nodes[0].power_off()
        for number in range(1, rounds + 1):
            for lab, stages in ((before, lines.BOOT_BEFORE), (now, lines.BOOT_NOW)):
                for line, units in zip(stages, _boot_once(lab.nodes[0]), strict=True):
                    figures.add_value(line, sum(units.values()))
                    shares = ", ".join(f"{unit} {seconds:.2f}" for unit, seconds in units.items())
                    report(f"round {number}, {line.name}: {shares}")


def _boot_once(node: Node) -> list[dict[str, float]]:
    """Return each unit's CPU seconds when the API answers, after the first requests, and after a minute."""
    end = time.monotonic() + WINDOW_SECONDS
    node.power_on()
    wait_api(node)
    stages = [_unit_seconds(node)]
    _log_in_and_list(node)
    stages.append(_unit_seconds(node))
    time.sleep(max(0, end - time.monotonic()))
    stages.append(_unit_seconds(node))
    node.power_off()
    return stages


def _log_in_and_list(node: Node) -> None:
    form = f"username=root@pam&password={ROOT_PASSWORD}"
    login = node.run(["curl", "-fksS", "-d", "@-", f"{API}/access/ticket"], input=form)
    cookie = f"Cookie: PVEAuthCookie={json.loads(login.stdout)['data']['ticket']}"
    for path in FIRST_REQUESTS:
        node.run(["curl", "-fksS", "-H", "@-", f"{API}/{path}"], input=cookie)


def _unit_seconds(node: Node) -> dict[str, float]:
    """Query systemd, which keeps the figure after it has removed the cgroup of a finished unit."""
    blocks = node.systemctl("show", "--property=Id,CPUUsageNSec", *UNITS).split("\n\n")
    units = [dict(row.split("=") for row in block.splitlines()) for block in blocks]
    return {
        unit["Id"].removesuffix(".service"): int(unit["CPUUsageNSec"]) / 1e9
        for unit in units
        if unit["CPUUsageNSec"].isdecimal()
    }
