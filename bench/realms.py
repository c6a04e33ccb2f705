"""The part `realms`: the CPU time of a first sync from OpenLDAP."""

from __future__ import annotations

import json
import subprocess

from bench import lines
from bench.measure import Figures, Report
from lab.setup import ROOT, VENV


def realms(figures: Figures, rounds: int, report: Report) -> None:
    for line, count in ((lines.SYNC_SMALL, 1000), (lines.SYNC_LARGE, 10_000)):
        report(f"syncing {count} users")
        command = [str(VENV / "bin/python"), "-m", "bench.realm_sync", str(count), str(rounds)]
        done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True, timeout=1800)
        for seconds in json.loads(done.stdout):
            figures.add_value(line, seconds)
