"""The old backup jobs in ``vzdump.cron``, which cron runs. They can only be listed and removed. Pure."""

from __future__ import annotations

import hashlib
import re
import shlex
from collections.abc import Iterator
from typing import Any, Final

from quorate.config.backup_jobs import Job
from quorate.config.backup_options import OPTIONS
from quorate.config.lines import encode, split_lines
from quorate.schema import Boolean, parse_boolean, verify

FILE: Final = "vzdump.cron"
WEEKDAYS: Final = ("sun", "mon", "tue", "wed", "thu", "fri", "sat")

_JOB: Final = re.compile(
    r"\s*(?P<minute>[0-5]?\d)\s+(?P<hour>[01]?\d|2[0-3])\s+\*\s+\*\s+(?P<days>\S+)\s+root\s+"
    r"(?:/\S+/)?(?P<disabled>#)?vzdump(?:\s+(?P<arguments>.*?))?\s*"
)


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
        given, problems = _options(shlex.split(match["arguments"] or "")), []
    except ValueError as err:
        given, problems = {}, [str(err)]
    values: dict[str, Any]
    values, errors = verify(given, OPTIONS, words=True)
    problems += [f"{key}: {' '.join(text.split())}" for key, text in errors.items()]
    days = re.sub(r"[0-7]", lambda digit: WEEKDAYS[int(digit[0]) % 7], match["days"].replace("0-7", "*"))
    time = f"{int(match['hour']):02}:{int(match['minute']):02}"
    values["schedule"] = time if days == "*" else f"{days.lower().replace('-', '..')} {time}"
    return Job(name, {**values, "enabled": not match["disabled"]}, tuple(problems), is_in_cron=True)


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
