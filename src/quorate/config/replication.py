"""replication.cfg: which guests' disks are copied to which nodes (guests 6.1)."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final
from urllib.parse import quote, unquote

from quorate.base.dataclass import dataclass
from quorate.config.editing_mistakes import detached_lines, duplicate_sections, intended_key
from quorate.config.lines import Line, is_comment
from quorate.config.parse_warnings import complain
from quorate.config.sections import SectionFile, SectionType, check_sections
from quorate.schema import Boolean, Integer, Number, String

FILE: Final = "replication.cfg"
DEFAULT_SCHEDULE: Final = "*/15"

_ID: Final = re.compile(r"0*([1-9]\d{2,8})-0*(\d{1,9})")
_TEXT: Final = String(optional=True)
_LOCAL: Final = SectionType(
    {
        "target": String(format="pve-node"),
        "source": String(format="pve-node", optional=True),
        "schedule": _TEXT,
        "rate": Number(minimum=1, optional=True),
        "max_loss": Integer(minimum=0, optional=True),
        "keep_lost": Integer(minimum=1, maximum=36500, optional=True),
        "comment": _TEXT,
        "disable": Boolean(optional=True),
        "remove_job": String(enum=("local", "full"), optional=True),
    }
)

KEYS: Final = (
    "comment",
    "disable",
    "target",
    "keep_lost",
    "max_loss",
    "rate",
    "remove_job",
    "schedule",
    "source",
)
"""In the order in which they are written."""
_UNQUOTED: Final = "".join(chr(code) for code in range(0x20, 0x7F) if chr(code) not in ":%")


@dataclass(frozen=True, slots=True, kw_only=True)
class Job:
    """``source``: the node that owned the guest when the job last ran."""

    id: str
    guest: int
    target: str
    source: str | None = None
    schedule: str = DEFAULT_SCHEDULE
    rate: float | None = None
    """In 1,000,000 bytes per second."""
    disable: bool = False
    remove_job: str | None = None
    """Marked for removal: ``full`` with the replica, ``local`` without."""
    max_loss: int | None = None
    """Seconds of writes that HA may lose by a recovery from this replica."""
    keep_lost: int | None = None
    """Days after which a volume with lost writes is deleted."""


def load_jobs(text: str) -> list[Job]:
    """Return the valid jobs, ordered by guest and number."""
    jobs: Mapping[str, Mapping[str, Any]] = parse_jobs(text)
    loaded = [Job(**{key: job[key] for key in Job.__slots__ if key in job}) for job in jobs.values()]
    unclear_limit, unclear_removal = _unclear_jobs(SectionFile(text))
    loaded = [replace(job, max_loss=0) if job.id in unclear_limit else job for job in loaded]
    return [replace(job, remove_job=None) if job.id in unclear_removal else job for job in loaded]


def file_problems(text: str) -> list[str]:
    """Describe the lines that have no effect, or not the one that they seem to have."""
    file = SectionFile(text)
    sections, warnings = check_sections(file, {"local": _LOCAL}, _problem)
    ignored = sorted({str(normalize_id(name)) for name in sections} - parse_jobs(text).keys())
    return [
        *(" ".join(message.split()) for _, message in sorted(warnings)),
        *duplicate_sections(file).values(),
        *(f"job '{job}' is ignored: its guest has another job to the same target" for job in ignored),
    ]


def _unclear_jobs(file: SectionFile) -> tuple[set[str | None], set[str | None]]:
    """Return the jobs with a ``max_loss`` that does not apply as written, and those merged with another."""
    checked, warnings = check_sections(file, {"local": _LOCAL}, _problem)
    if not warnings and not duplicate_sections(file):
        return set(), set()
    lines = [(section.name, line) for section in file for line in section.values.lines]
    lines += detached_lines(file, lambda word: intended_key(word, KEYS))
    limits = {
        normalize_id(name)
        for name, line in lines
        if name in checked
        and not is_comment(line.text)
        and intended_key(line.text, ["max_loss"])
        and line.text.split()[-1] != str(checked[name].values.get("max_loss", ""))
    }
    merged = (section for section in file if any(map(_is_damaged_header, section.values.lines)))
    return limits, {normalize_id(section.name) for section in merged}


def _is_damaged_header(line: Line) -> bool:
    return not is_comment(line.text) and (
        line.key is None or (line.key not in KEYS and bool(_ID.search(line.text)))
    )


def normalize_id(name: str) -> str | None:
    """Return a job ID without leading zeros; None if it is invalid."""
    return None if _problem(name) else "{}-{}".format(*_numbers(name))


def set_job(file: SectionFile, job: str, values: Mapping[str, object]) -> None:
    """Change a job's keys, or add the job. None and False remove a key; other lines stay as they are."""
    names = _section_names(file, job)
    section = file[names[-1]] if names else file.add("local", job, {})
    for key in sorted(values, key=KEYS.index):
        value = values[key]
        if value is None or value is False or value == "":
            section.values.pop(key, None)
        elif key == "comment":
            section.values[key] = quote(str(value).strip(), safe=_UNQUOTED, errors="replace")
        elif isinstance(value, float):
            section.values[key] = str(value).removesuffix(".0")
        else:
            section.values[key] = "" if value is True else " ".join(str(value).split())


def remove_job(file: SectionFile, job: str) -> None:
    for name in dict.fromkeys(_section_names(file, job)):
        file.remove(name)


def has_section(file: SectionFile, job: str) -> bool:
    """Return whether the file has the job, even if it is invalid."""
    return bool(_section_names(file, job))


def parse_jobs(text: str) -> dict[str, dict[str, object]]:
    """By id, e.g. ``100-0``: the file's values with ``id``, ``type``, ``guest``, ``jobnum``. Of several jobs
    of a guest to one target the first counts."""
    sections, warnings = check_sections(SectionFile(text), {"local": _LOCAL}, _problem)
    complain(FILE, warnings)
    found: dict[str, dict[str, object]] = {}
    targets = set()
    for name, section in sorted(sections.items(), key=lambda item: _numbers(item[0])):
        guest, number = _numbers(name)
        job = {**section.values, "id": f"{guest}-{number}", "type": section.type}
        job |= {"guest": guest, "jobnum": number}
        if "comment" in job:
            job["comment"] = unquote(str(job["comment"]))
        if (guest, job["target"]) not in targets:
            targets.add((guest, job["target"]))
            found[f"{guest}-{number}"] = job
    return found


def _section_names(file: SectionFile, job: str) -> list[str]:
    return [section.name for section in file if normalize_id(section.name) == job]


def _numbers(name: str) -> tuple[int, int]:
    match = _ID.fullmatch(name)
    assert match is not None
    return int(match[1]), int(match[2])


def _problem(name: str) -> str | None:
    return None if _ID.fullmatch(name) else f"invalid replication job id '{name}'"
