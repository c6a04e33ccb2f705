"""Reads usage history from the RRD files of nodes, guests and storages (status 3.4)."""

from __future__ import annotations

import math
from pathlib import Path
from typing import Final, NamedTuple

from quorate.base.clock import EARLIEST
from quorate.base.errors import QuorateError, raising
from quorate.base.settings import Settings
from quorate.rrd import librrd
from quorate.rrd.layout import GUEST, NODE, STEP, STORAGE, Kind
from quorate.rrd.librrd import LibrrdError, Rows
from quorate.rrd.rrdcached import Rrdcached, RrdcachedError


class HistoryError(QuorateError):
    """The history is missing or unreadable; the message gives the reason."""


class Timeframe(NamedTuple):
    """Seconds per data point and number of points, matching the layout of the RRD files."""

    step: int
    points: int


TIMEFRAMES: Final = {
    "hour": Timeframe(60, 70),
    "day": Timeframe(60, 1440),
    "week": Timeframe(30 * 60, 7 * 48),
    "month": Timeframe(30 * 60, 30 * 48),
    "year": Timeframe(360 * 60, 1440),
    "decade": Timeframe(10080 * 60, 570),
}
FUNCTIONS: Final = ("AVERAGE", "MAX")


class Subject(NamedTuple):
    """Identifies an RRD file: its kind, its name in that kind's directory, and a label for errors."""

    kind: Kind
    name: str
    shown: str
    since: int = 0
    """Earlier values are those of a former guest."""

    def path(self, settings: Settings) -> Path:
        return settings.rrd_dir / self.kind.directory / self.name


def of_node(node: str) -> Subject:
    return Subject(NODE, node, f"node '{node}'")


def of_guest(vmid: int) -> Subject:
    return Subject(GUEST, str(vmid), f"guest {vmid}")


def of_storage(node: str, storage: str) -> Subject:
    return Subject(STORAGE, f"{node}/{storage}", f"storage '{storage}' on node '{node}'")


def history(
    settings: Settings, subject: Subject, timeframe: str, function: str, now: float
) -> list[dict[str, object]]:
    """Return the data points, oldest first, each with ``time`` and its known values. Raises HistoryError."""
    path = written(settings, subject)
    start, end = span(timeframe, now)
    with raising(HistoryError, LibrrdError):
        rows = librrd.fetch(str(path), function, start, end, TIMEFRAMES[timeframe].step)
    hidden = max(0, (subject.since - rows.start) // rows.step)
    return [{"time": each["time"]} if index < hidden else each for index, each in enumerate(points(rows))]


def written(settings: Settings, subject: Subject) -> Path:
    """Flush cached updates to the subject's RRD file and return its path. Raises HistoryError."""
    path = subject.path(settings)
    if not path.exists():
        if subject.kind is GUEST:
            return _empty_history(settings)
        raise HistoryError(
            f"there is no usage history of {subject.shown} yet: no file '{path}'; is pvestatd running?"
        )
    _flush(settings.rrdcached_socket, path)
    return path


def _empty_history(settings: Settings) -> Path:
    """A guest that has never run has no file."""
    path = settings.graph_dir / "empty.rrd"
    with raising(HistoryError, LibrrdError, OSError):
        if not path.exists():
            path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
            librrd.create(
                str(path), STEP, EARLIEST, GUEST.creation_arguments()
            )  # it renames a temporary file
    return path


def span(timeframe: str, now: float) -> tuple[int, int]:
    """Return the start and end of a timeframe in epoch seconds. It ends at the last complete step."""
    frame = TIMEFRAMES[timeframe]
    end = int(now) // frame.step * frame.step
    return end - frame.step * frame.points, end


def points(rows: Rows) -> list[dict[str, object]]:
    """Convert RRD rows to data points, omitting unknown values. Every point has ``time``."""
    result = []
    for number, values in enumerate(rows.rows, 1):
        point: dict[str, object] = {"time": rows.start + number * rows.step}
        for source, value in zip(rows.sources, values, strict=True):
            if not math.isnan(value):
                point[source] = value
        result.append(point)
    return result


def _flush(socket: Path, path: Path) -> None:
    """Flush rrdcached, which may buffer updates for minutes. Without it, the file is already current."""
    if not socket.exists():
        return
    try:
        with Rrdcached(socket) as cached:
            cached.flush(str(path))
    except RrdcachedError:
        return
