"""CPU time and load: what a cgroup has used, and how busy the machine is."""

from __future__ import annotations

import os
from pathlib import Path

USAGE_FILE = "QUORATE_LAB_USAGE"
"""Environment variable: a file that gets a line with the CPU seconds of each lab that ends."""


def cores() -> int:
    return len(os.sched_getaffinity(0))


def cpu_seconds(cgroup: Path) -> float:
    """Return the CPU time of all processes that ever ran in the cgroup; 0 if it does not exist."""
    try:
        lines = (cgroup / "cpu.stat").read_text().splitlines()
    except FileNotFoundError:
        return 0.0
    return int(dict(line.split() for line in lines)["usage_usec"]) / 1e6


def report_usage(cgroup: Path) -> None:
    """Charge a lab's CPU time to the job that started it. Labs have cgroups outside the job's."""
    if path := os.environ.get(USAGE_FILE):
        with Path(path).open("a") as file:
            print(cpu_seconds(cgroup), file=file)


def idle_seconds() -> float:
    """Return how long this process's CPUs have been idle since boot, summed."""
    own = {f"cpu{number}" for number in os.sched_getaffinity(0)}
    rows = [line.split() for line in Path("/proc/stat").read_text().splitlines()]
    return sum(int(row[4]) for row in rows if row[0] in own) / os.sysconf("SC_CLK_TCK")
