"""The columns of RRD values, and the layout of RRD files.

Pure (status 3). ``writer`` writes them.
"""

from __future__ import annotations

import re
import time
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from quorate.base.errors import QuorateError

STEP: Final = 60
"""Seconds of one row of the finest archive."""
HEARTBEAT: Final = 120
UNKNOWN: Final = "U"
TIME: Final = "time"
"""The column between the others: epoch seconds."""

ARCHIVES: Final = tuple(
    f"RRA:{function}:0.5:{steps}:{rows}"
    for function in ("AVERAGE", "MAX")
    for steps, rows in ((1, 1440), (30, 1440), (360, 1440), (10080, 570))
)


class RrdError(ValueError, QuorateError):
    """A value that can't be written to any file; the text says why."""


class Kind(NamedTuple):
    """One kind of RRD files, and of the values for them: a time between two groups of columns."""

    name: str
    live: tuple[str, ...]
    """The first columns, which are shown and not archived."""
    sources: tuple[str, ...]
    """The last columns, which are archived, as in version 9.0."""
    old_prefix: bytes
    old_sources: int
    """Columns that the format before 9.0 archived."""

    @property
    def directory(self) -> str:
        return f"{self.name}-9.0"

    @property
    def columns(self) -> tuple[str, ...]:
        return (*self.live, TIME, *self.sources)

    def value(self, known: Mapping[str, object], *, old: bool = False) -> bytes:
        """What a node sends: all columns, ended by a NUL; ``old``: those of the format before 9.0."""
        columns = self.columns[: len(self.live) + 1 + self.old_sources] if old else self.columns
        return ":".join(_column(known.get(name)) for name in columns).encode() + b"\0"

    def known(self, columns: Sequence[str]) -> dict[str, str]:
        """What the columns of a value tell, of whatever version."""
        return {
            name: text for name, text in zip(self.columns, columns, strict=False) if text not in ("", UNKNOWN)
        }

    def creation_arguments(self) -> list[str]:
        """Data sources and archives, as librrd takes them (status 3.4)."""
        return [
            *(
                f"DS:{source}:{'DERIVE' if source in _COUNTERS else 'GAUGE'}:{HEARTBEAT}:0:U"
                for source in self.sources
            ),
            *ARCHIVES,
        ]


_COUNTERS: Final = frozenset({"netin", "netout", "diskread", "diskwrite"})

NODE: Final = Kind(
    "pve-node",
    ("uptime", "level"),
    (
        *("loadavg", "maxcpu", "cpu", "iowait", "memtotal", "memused", "swaptotal", "swapused"),
        *("roottotal", "rootused", "netin", "netout", "memavailable", "arcsize"),
        *("pressurecpusome", "pressureiosome", "pressureiofull", "pressurememorysome", "pressurememoryfull"),
    ),
    b"pve2-node/",
    12,
)
GUEST: Final = Kind(
    "pve-vm",
    ("uptime", "name", "status", "template"),
    (
        *("maxcpu", "cpu", "maxmem", "mem", "maxdisk", "disk", "netin", "netout", "diskread", "diskwrite"),
        *("memhost", "pressurecpusome", "pressurecpufull", "pressureiosome", "pressureiofull"),
        *("pressurememorysome", "pressurememoryfull"),
    ),
    b"pve2.3-vm/",
    10,
)
STORAGE: Final = Kind("pve-storage", (), ("total", "used"), b"pve2-storage/", 2)
KINDS: Final = (NODE, GUEST, STORAGE)

# What goes into a line for rrdcached and into a file's name: nothing that ends or splits a line.
_COMPONENT: Final = re.compile(rb"[!-.0-\[\]-~]{1,255}")
_VALUES: Final = re.compile(rb"[0-9]+(?::[!-\[\]-~]*)?")


class Update(NamedTuple):
    """One value for one file."""

    kind: Kind
    components: tuple[str, ...]
    """Names below the kind's directory; the last one is the file."""
    text: str

    @property
    def file(self) -> str:
        """Relative to the base directory."""
        return "/".join((self.kind.directory, *self.components))


def plan(key: bytes, value: bytes) -> Update:
    """What to write for ``key`` (without ``rrd/``); ``value`` may end with its NUL. Raises RrdError."""
    kind, old, current = _kind(key)
    parts = key.split(b"/", 1)[1].split(b"/")
    if len(parts) != (2 if kind is STORAGE else 1):
        raise RrdError(f"unknown/wrong key {_shown(key)}")
    for part in parts:
        if part in (b".", b"..") or _COMPONENT.fullmatch(part) is None:
            raise RrdError(f"unknown/wrong key {_shown(key)}")
    columns = value.split(b"\0", 1)[0].split(b":")[len(kind.live) :]
    if old:
        columns += [b"U"] * (len(kind.sources) - kind.old_sources)
    elif not current:
        # A newer version: its surplus is cut. Without surplus the original cuts the last character.
        columns = columns[: 1 + len(kind.sources)]
    text = b":".join(columns)
    if _VALUES.fullmatch(text) is None:
        raise RrdError(f"unknown/wrong value for key {_shown(key)}")
    return Update(kind, tuple(part.decode("ascii") for part in parts), text.decode("ascii"))


def is_stopped(value: bytes) -> bool:
    """Return whether a guest's value says so."""
    column = GUEST.live.index("status")
    return value.split(b":", column + 1)[column : column + 1] == [b"stopped"]


def local_midnight(now: float) -> int:
    """The last local midnight: when a new file begins."""
    day = time.localtime(now)
    return int(time.mktime((day.tm_year, day.tm_mon, day.tm_mday, 0, 0, 0, 0, 0, -1)))


def _kind(key: bytes) -> tuple[Kind, bool, bool]:
    """The kind of file, whether the key is of the old format, and whether of the present one."""
    for kind in KINDS:
        name = kind.name.encode()
        if key.startswith(kind.old_prefix):
            return kind, True, False
        if key.startswith(name + b"-") and b"/" in key:
            return kind, False, key.startswith(name + b"-9.0/")
    raise RrdError(f"unknown/wrong key {_shown(key)}")


def _column(value: object) -> str:
    if value is None:
        return UNKNOWN
    return f"{value:.6g}" if isinstance(value, float) else str(value)


def _shown(key: bytes) -> str:
    return key.decode("ascii", "backslashreplace")
