"""Limits ZFS's cache. By default it takes most of the RAM, and shrinks too slowly for a VM that starts."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from quorate.base.settings import Settings
from quorate.node import usage

LIMIT_FILE: Final = "/sys/module/zfs/parameters/zfs_arc_max"
GIB: Final = 1 << 30
MIN_LIMIT, MAX_LIMIT = 2 * GIB, 16 * GIB
"""The bounds of the limit, which is otherwise a tenth of the memory."""


def limit_cache(settings: Settings) -> None:
    """Set the limit until the next boot, unless the administrator has set one. Health reports a failure."""
    with suppress(OSError):
        if (limit := missing_limit(settings)) is not None:
            settings.at(LIMIT_FILE).write_text(str(limit))


def missing_limit(settings: Settings) -> int | None:
    """Return the limit to set; None if one is set, or ZFS's default is no higher. Raises OSError."""
    if int(settings.at(LIMIT_FILE).read_text()):
        return None
    least, most = usage.parse_arc_bounds(settings.at(usage.ARC_FILE).read_text())
    memory = usage.parse_meminfo(settings.at("/proc/meminfo").read_text())["MemTotal"]
    limit = min(MAX_LIMIT, max(MIN_LIMIT, round(memory / 10 / GIB) * GIB))
    limit = max(limit, least + GIB)  # ZFS ignores one that is not above its minimum
    return limit if limit < most else None
