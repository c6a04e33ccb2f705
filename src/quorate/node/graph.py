"""Renders usage history as an image with librrd.

The image is also saved on the node, for local callers that receive a file name.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from quorate.base.errors import raising
from quorate.base.settings import Settings
from quorate.node.files import HostFileError, replace_file
from quorate.node.history import HistoryError, Subject, span, written
from quorate.rrd import librrd
from quorate.rrd.librrd import LibrrdError

WIDTH: Final = 800
HEIGHT: Final = 200
"""Size of the plot in pixels, excluding legend and axes."""
MAX_KEPT: Final = 32
"""Number of image files kept; the oldest are deleted. They are stored in memory, about 20 kB each."""

_COLOURS: Final = (
    *("1f77b4", "ff7f0e", "2ca02c", "d62728", "9467bd", "8c564b", "e377c2", "7f7f7f", "bcbd22", "17becf"),
)


class Graph(NamedTuple):
    path: Path
    content: bytes


def unknown_sources(subject: Subject, sources: Sequence[str]) -> list[str]:
    """Return the names in ``sources`` that are not data sources of the subject."""
    return [source for source in sources if source not in subject.kind.sources]


def draw(
    settings: Settings, subject: Subject, sources: Sequence[str], timeframe: str, function: str, now: float
) -> Graph:
    """Render and save a graph; return its path and content. ``sources`` must exist. Raises HistoryError."""
    file = written(settings, subject)
    start, end = span(timeframe, now)
    start = max(start, subject.since)
    end = max(end, start + 60)
    with raising(HistoryError, LibrrdError):
        content = librrd.graph(graph_arguments(file, sources, start, end, function))
    what = "\0".join([subject.kind.name, subject.name, timeframe, function, *sources])
    name = hashlib.sha1(what.encode(), usedforsecurity=False).hexdigest()[:16]
    path = settings.graph_dir / f"{subject.name.replace('/', '-')}-{timeframe}-{name}.png"
    try:
        path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        replace_file(path, content)
        _forget_old(path.parent, path)
    except (HostFileError, OSError) as err:
        raise HistoryError(f"unable to keep the image - {err}") from err
    return Graph(path, content)


def graph_arguments(file: Path, sources: Sequence[str], start: int, end: int, function: str) -> list[str]:
    """Return the librrd arguments that draw one line and one legend entry per source."""
    arguments = ["--imgformat", "PNG", "--width", str(WIDTH), "--height", str(HEIGHT)]
    arguments += ["--start", str(start), "--end", str(end)]
    escaped = str(file).replace("\\", "\\\\").replace(":", "\\:")
    for number, source in enumerate(sources):
        arguments.append(f"DEF:v{number}={escaped}:{source}:{function}")
        arguments.append(f"LINE2:v{number}#{_COLOURS[number % len(_COLOURS)]}:{source}")
    return arguments


def _forget_old(directory: Path, new: Path) -> None:
    """Delete the oldest images beyond `MAX_KEPT`, tolerating concurrent deletion by other processes.

    ``new`` is always kept, because the other mtimes may come from a clock that was ahead.
    """
    ages: list[tuple[float, Path]] = []
    for path in set(directory.glob("*.png")) - {new}:
        with contextlib.suppress(FileNotFoundError):
            ages.append((path.stat().st_mtime, path))
    for _, path in sorted(ages)[: 1 - MAX_KEPT]:
        path.unlink(missing_ok=True)
