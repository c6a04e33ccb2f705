"""Parsers for the small value formats that several builders share. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from quorate.schema.formats import split_list

MAX_INDEX: Final = 8191
"""Linux supports at most 8192 CPUs; the limit keeps a range from filling the memory."""


def hotplugs(conf: Mapping[str, str], feature: str) -> bool:
    """Return whether ``hotplug`` names ``cpu`` or ``memory``, which are both off by default."""
    return feature in split_list(conf.get("hotplug", ""))


def number_in(name: str, text: str, lowest: int, highest: int) -> int:
    """Parse a whole number within limits. Raises ValueError."""
    if not re.fullmatch(r"[0-9]{1,20}", text) or not lowest <= int(text) <= highest:
        raise ValueError(f"{name} must be a number from {lowest} to {highest}, not '{text}'")
    return int(text)


def index_list(text: str) -> tuple[int, ...]:
    """Parse CPUs or NUMA nodes such as ``0-3,8`` or ``0-3;8`` into sorted numbers. Raises ValueError."""
    numbers: set[int] = set()
    for part in map(str.strip, re.split(r"[,;]", text)):
        match = re.fullmatch(r"([0-9]{1,4})(?:-([0-9]{1,4}))?", part)
        if match is None or not int(match[1]) <= int(match[2] or match[1]) <= MAX_INDEX:
            raise ValueError(f"'{part}' is neither a number up to {MAX_INDEX} nor an ascending range")
        numbers.update(range(int(match[1]), int(match[2] or match[1]) + 1))
    return tuple(sorted(numbers))


def ranges(numbers: tuple[int, ...]) -> list[str]:
    """Return sorted numbers as runs, such as ``["0-3", "8"]``."""
    runs: list[list[int]] = []
    for number in numbers:
        if runs and runs[-1][1] == number - 1:
            runs[-1][1] = number
        else:
            runs.append([number, number])
    return [str(first) if first == last else f"{first}-{last}" for first, last in runs]
