"""Durations as people type them: ``15s``, ``1m``, ``2 h``, ``7d``. Pure."""

from __future__ import annotations

import re
from typing import Final

_UNITS: Final = {"d": 86400, "h": 3600, "m": 60, "min": 60, "s": 1}


def parse_duration(text: str) -> int:
    """Return seconds. Raises ValueError, also without a unit: 15 could mean seconds or minutes."""
    match = re.fullmatch(r"([0-9]{1,9})\s*(d|h|m|min|s)", text.strip().lower())
    if match is None:
        raise ValueError("expected a whole number and one of the units s, m, h and d, such as '15s'")
    return int(match[1]) * _UNITS[match[2]]


def duration_text(seconds: int) -> str:
    """Return the shortest exact form that `parse_duration` reads."""
    return next(f"{seconds // size}{unit}" for unit, size in _UNITS.items() if seconds % size == 0)
