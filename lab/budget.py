"""The time budget of `./dev test`, and the record of what each slow test file takes."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from lab.errors import LabError

ROOT = Path(__file__).resolve().parent.parent
RECORD = ROOT / "tests/durations.json"
"""Wall seconds per file, committed: the longest files start first."""
LAST_RUN = ROOT / "artifacts/test-report.json"
"""Written by the slow part: set-up, wall and CPU seconds per file, and the failed tests."""


class Area(NamedTuple):
    """A row of the budget. ``files``: matches the start of a file's name after ``test_``."""

    name: str
    minutes: int
    files: str


QUICK_MINUTES = 4
AREAS = (
    Area("HA", 4, "ha_|fencing|watchdog"),
    Area("storage drivers", 4, "driver|lvm|zfs|rbd|ceph|btrfs"),
    Area("containers", 2, "container|lxc"),
    Area("backup", 2, "backup|vzdump"),
    Area("replication", 2, "replication"),
    Area("firewall", 1, "firewall"),
    Area("upgrade", 2, "upgrade"),
    Area("cluster, API, web UI and VMs", 25, ""),
)
"""The first match counts. With the quick part they add up to 46 minutes; CI allows 50, set-up included."""


def budget_table(quick_seconds: float, slow_seconds: float, walls: Mapping[str, float]) -> list[str]:
    """Format minutes used against the budget. Files run in parallel, so each area is charged its share of
    ``slow_seconds`` by the wall seconds of its files."""
    total = sum(walls.values())
    shares = dict.fromkeys(AREAS, 0.0)
    for file, wall in walls.items():
        area = next(area for area in AREAS if re.match(f"test_({area.files})", Path(file).name))
        shares[area] += wall / total if total else 0.0
    rows = [("quick part", quick_seconds, QUICK_MINUTES)]
    rows += [(area.name, slow_seconds * share, area.minutes) for area, share in shares.items()]
    return [
        f"{'over' if seconds > 60 * minutes else '':8}{seconds / 60:5.1f} of {minutes:2} min  {name}"
        for name, seconds, minutes in rows
    ]


def last_walls() -> dict[str, float]:
    """Return the wall seconds per file of the last slow part; empty if there was none."""
    if not LAST_RUN.exists():
        return {}
    return {file: times["wall"] for file, times in json.loads(LAST_RUN.read_text())["files"].items()}


def recorded_walls() -> dict[str, int]:
    """Return the committed wall seconds per file."""
    walls: dict[str, int] = json.loads(RECORD.read_text())
    return walls


def refresh_record() -> None:
    """Replace the committed record with the times of the last run. Raises LabError if there was none."""
    walls = last_walls()
    if not walls:
        raise LabError(f"Cannot record the tests' times: {LAST_RUN} has none. Run ./dev test first.")
    RECORD.write_text(json.dumps({file: round(walls[file]) for file in sorted(walls)}, indent=2) + "\n")
