"""The old backup jobs in ``vzdump.cron``, which cron runs. They can only be listed and removed. Pure."""

from __future__ import annotations

import hashlib
import re
import shlex
from collections.abc import Iterator
from typing import Any, Final

from quorate.config.backup.jobs import Job
from quorate.config.backup.options import OPTIONS
from quorate.config.lines import encode, split_lines
from quorate.schema import Boolean, parse_boolean, verify

FILE: Final = "vzdump.cron"
WEEKDAYS: Final = ("sun", "mon", "tue", "wed", "thu", "fri", "sat")

_JOB: Final = re.compile(
    r"\s*(?P<times>@\w+|[\d*]\S*(?:\s+\S+){4})\s+root\s+"
    r"(?:/\S+/)?(?P<disabled>#)?vzdump(?:\s+(?P<arguments>.*?))?\s*"
)
_REDIRECTIONS: Final = re.compile(r"(?:\s+[12&]?>>?\s*(?:&[12]|[\w/.-]+)){1,3}$")
_MONTHS: Final = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_SHORTHANDS: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}


def parse_cron_jobs(text: str) -> dict[str, Job]:
    """Return the jobs by ID, ``SHA1:NUMBER``, which changes with every change of the file."""
    return {name: _job(name, match) for name, _, match in _job_lines(text)}


def without_cron_job(text: str, name: str) -> str:
    unwanted = [index for found, index, _ in _job_lines(text) if found == name]
    return "".join(line for index, line in enumerate(split_lines(text)) if index not in unwanted)


def _job_lines(text: str) -> Iterator[tuple[str, int, re.Match[str]]]:
    digest = hashlib.sha1(encode(text), usedforsecurity=False).hexdigest()
    matches = ((index, _JOB.fullmatch(line)) for index, line in enumerate(split_lines(text)))
    for number, (index, match) in enumerate((pair for pair in matches if pair[1]), 1):
        assert match is not None
        yield f"{digest}:{number}", index, match


def _job(name: str, match: re.Match[str]) -> Job:
    try:
        given, problems = _options(shlex.split(_REDIRECTIONS.sub("", match["arguments"] or ""))), []
    except ValueError as err:
        given, problems = {}, [str(err)]
    values: dict[str, Any]
    values, errors = verify(given, OPTIONS, words=True)
    problems += [f"{key}: {' '.join(text.split())}" for key, text in errors.items()]
    try:
        values["schedule"] = _schedule(match["times"].lower())
    except ValueError:
        values["schedule"] = match["times"]
        problems.append(f"cron's times '{match['times']}' cannot be written as a schedule: set a new one")
    return Job(name, {**values, "enabled": not match["disabled"]}, tuple(problems), is_in_cron=True)


def _schedule(times: str) -> str:
    """Translate cron's five fields. Raises ValueError."""
    minute, hour, day, month, weekday = _SHORTHANDS.get(times, times).split()
    if not day.startswith("*") and not weekday.startswith("*"):
        raise ValueError(times)  # cron runs on either day, a schedule only on both
    days = sorted({number % 7 for number in _numbers(weekday, 0, 7, WEEKDAYS)})
    if re.fullmatch(r"\w+(-\w+)?(,\w+(-\w+)?)*", weekday):
        names = re.sub(r"0?([0-7])", lambda digit: WEEKDAYS[int(digit[1]) % 7], weekday).replace("-", "..")
    else:
        names = ",".join(WEEKDAYS[number] for number in days)
    date = f"*-{_field(month, 1, 12, _MONTHS)}-{_field(day, 1, 31)}"
    time = f"{_field(hour, 0, 23)}:{_field(minute, 0, 59)}"
    return " ".join([*[names] * (len(days) < 7), *[date] * (date != "*-*-*"), time])


def _field(text: str, first: int, last: int, names: tuple[str, ...] = ()) -> str:
    return text if text == "*" else ",".join(f"{number:02}" for number in _numbers(text, first, last, names))


def _numbers(text: str, first: int, last: int, names: tuple[str, ...]) -> list[int]:
    found: set[int] = set()
    for part in text.replace("*", f"{first}-{last}").split(","):
        span, _, step = part.partition("/")
        ends = [names.index(end) + first if end in names else int(end) for end in span.split("-", 1)]
        if names is WEEKDAYS and ends[0] > ends[-1] == 0:
            ends[-1] = 7
        if not first <= ends[0] <= ends[-1] <= last or int(step or 1) < 1:
            raise ValueError(text)
        found.update(range(ends[0], ends[-1] + 1, int(step or 1)))
    return sorted(found)


def _options(argv: list[str]) -> dict[str, Any]:
    given: dict[str, Any] = {}
    while argv:
        word = argv.pop(0)
        key, has_value, value = (
            word.lstrip("-").partition("=") if word.startswith("-") else ("vmid", "=", word)
        )
        if not has_value:
            is_bare = isinstance(OPTIONS.get(key), Boolean) and (not argv or parse_boolean(argv[0]) is None)
            value = "1" if is_bare else argv.pop(0) if argv else ""
        if key == "exclude-path":
            given.setdefault(key, []).append(value)
        else:
            is_list = key in ("vmid", "exclude", "mailto") and key in given
            given[key] = f"{given[key]},{value}" if is_list else value
    return given
