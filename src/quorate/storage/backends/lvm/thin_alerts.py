"""Decides when a thin pool is nearly full. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import IntEnum
from typing import Final

LIMITS: Final = {"data": 90.0, "metadata": 80.0}
"""Percent. Metadata is reported earlier: running out of it can require a repair of the pool."""
REARM_MARGIN: Final = 5.0
"""Percentage points by which usage must fall below a limit before crossing it is reported again."""
METADATA_FULL: Final = 99.0
"""The kernel keeps a reserve, so metadata may never show 100 %."""


class Level(IntEnum):
    OK = 0
    NEARLY_FULL = 1
    FULL = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class Gauge:
    """The usage of one part of a pool. ``pool``: ``GROUP/NAME``; ``part``: a key of `LIMITS`."""

    pool: str
    part: str
    percent: float
    exhausted: bool = False
    """The kernel reports that it has run out."""

    def level(self, margin: float = 0.0) -> Level:
        full = 100.0 if self.part == "data" else METADATA_FULL
        if self.exhausted or self.percent >= full - margin:
            return Level.FULL
        return Level.NEARLY_FULL if self.percent >= LIMITS[self.part] - margin else Level.OK

    @property
    def key(self) -> str:
        return f"{self.pool}:{self.part}"

    @property
    def text(self) -> str:
        state = "full" if self.level() is Level.FULL else "nearly full"
        return f"thin pool '{self.pool}' is {state}: {self.percent:.1f}% of its {self.part} space is used"

    @property
    def command(self) -> str:
        """Extends this part, if the volume group has free space."""
        option = "--extents +20%LV" if self.part == "data" else "--poolmetadatasize +256M"
        return f"lvextend {option} {self.pool}"


def pool_gauges(row: Mapping[str, object]) -> Iterator[Gauge]:
    """Yield the gauges of a row of LVM's report; an inactive pool has none."""
    for part, health in (("data", "out_of_data"), ("metadata", "metadata_read_only")):
        try:
            percent = float(str(row.get(f"{part}_percent")))
        except ValueError:
            continue
        pool = f"{row.get('vg_name')}/{row.get('lv_name')}"
        yield Gauge(pool=pool, part=part, percent=percent, exhausted=row.get("lv_health_status") == health)


def next_level(reported: int, gauge: Gauge) -> Level:
    """Return the level to remember. It rises at once, and falls only by the margin."""
    return Level(max(gauge.level(), min(reported, gauge.level(REARM_MARGIN))))
