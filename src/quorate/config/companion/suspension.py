"""Suspends settings that could delete or disclose data if they were outdated or misread. Pure.

A suspended line becomes a comment in its section, which health reports until the key is set again.
"""

from __future__ import annotations

from typing import Final

from quorate.config.backup.options import OPTIONS, PERIODS, as_text
from quorate.config.editing_mistakes import first_word, intended_key
from quorate.config.lines import Entries, Line

PREFIX: Final = "# suspended: "
RETENTION: Final = "prune-backups"
_LEGACY: Final = "maxfiles"
_KEEP_ALL: Final = "keep-all=1"


def suspend(line: Line) -> Line:
    return Line(f"\t{PREFIX}{line.text.strip()}")


def suspended_text(line: Line) -> str:
    """Return the setting in a suspended line; empty for any other line."""
    text = line.text.strip()
    return text.removeprefix(PREFIX) if text.startswith(PREFIX) else ""


def is_suspended(values: Entries, line: Line) -> bool:
    """Return whether the line is a suspended setting that has not been set again."""
    if not (text := suspended_text(line)):
        return False
    return values.get(RETENTION) == _KEEP_ALL if retention_key(text) else text.split()[0] not in values


def retention_key(text: str) -> str | None:
    """Return the retention key that a line was meant to set, if any."""
    is_bare_rule = first_word(text) in (f"keep-{period}" for period in ("all", *PERIODS))
    return RETENTION if is_bare_rule else intended_key(text, (RETENTION, _LEGACY))


def suspend_retention(values: Entries) -> None:
    """Make a job or storage keep all backups. Without any rule, the next source of rules would apply."""
    lines = _retention_lines(values)
    if len(lines) == 1 and values.get(RETENTION) == _KEEP_ALL:
        return
    values.lines[:] = [line for line in values.lines if line not in lines]
    values[RETENTION] = _KEEP_ALL
    values.lines += map(suspend, lines or [Line(RETENTION)])


def normalize_retention(values: Entries) -> None:
    """Write the retention in the one form that Proxmox VE keeps, or suspend it if it is unreadable."""
    lines = _retention_lines(values)
    rules = {
        key: OPTIONS[key].check(key, values[key], words=True) for key in (RETENTION, _LEGACY) if key in values
    }
    if len(lines) > len(rules) or any(problem for _, problem in rules.values()):
        suspend_retention(values)
    elif RETENTION in rules:
        if values.line(RETENTION).text.split() != [RETENTION, values[RETENTION]]:
            del values[RETENTION]
            values[RETENTION] = as_text(RETENTION, rules[RETENTION][0]) or _KEEP_ALL
    elif rules:
        values[RETENTION] = f"keep-last={count}" if (count := rules[_LEGACY][0]) else _KEEP_ALL
    values.pop(_LEGACY, None)


def _retention_lines(values: Entries) -> list[Line]:
    settings = (line for line in values.lines if line.key is not None or not line.is_understood)
    return [line for line in settings if retention_key(line.text)]
