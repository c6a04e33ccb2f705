"""The small languages inside notifications.cfg: matcher rules, templates, ``name=X,value=BASE64`` pairs.

Every parser raises ValueError with a text for the user. No text contains the value of a pair.
"""

from __future__ import annotations

import base64
import re
import warnings
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.schema.formats import split_list
from quorate.schema.properties import properties

SEVERITIES: Final = ("info", "notice", "warning", "error", "unknown")
FUNCTIONS: Final = ("url-encode", "escape", "json")
VARIABLES: Final = ("title", "message", "severity", "timestamp", "fields", "secrets")
MINUTES_PER_DAY: Final = 24 * 60

_WEEKDAYS: Final = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_DAY_NUMBERS: Final = {name: day for day, full in enumerate(_WEEKDAYS) for name in (full, full[:3])}
_FIELD_RULE: Final = re.compile(r"(?i:(exact|regex))\s*:\s*([\w.-]+)\s*=\s*(.*)")
_CALENDAR_RULE: Final = re.compile(r"(?:(\D+)\s)?(\d\d?)(?::(\d\d?))?\s*-\s*(\d\d?)(?::(\d\d?))?")
_PLACEHOLDER: Final = re.compile(r"\{\{\{([^{}]*)\}\}\}|\{\{([^{}]*)\}\}")
_EXPRESSION: Final = re.compile(r"(?:([\w-]+)\s+)?(\w+)(?:\.(?:([\w-]+)|\[([^\]]+)\]))?")
_PAIR_NAME: Final = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+")
"""An HTTP token, so that it can be the name of a header."""


@dataclass(frozen=True, slots=True)
class FieldRule:
    """The field has one of ``values``, or contains a match of ``regex``."""

    field: str
    values: frozenset[str] = frozenset()
    regex: re.Pattern[str] | None = None


@dataclass(frozen=True, slots=True)
class CalendarRule:
    """``days``: 0 is Monday. ``start`` and ``end``: minutes after midnight, the end excluded."""

    days: frozenset[int]
    start: int
    end: int


@dataclass(frozen=True, slots=True)
class Placeholder:
    """``{{ function variable.key }}``."""

    function: str | None
    variable: str
    key: str | None


def parse_severity_rule(text: str) -> frozenset[str]:
    severities = frozenset(split_list(text.lower()))
    if not severities or not severities.issubset(SEVERITIES):
        raise ValueError(f"invalid severity in '{text}': use {', '.join(SEVERITIES)}")
    return severities


def parse_field_rule(text: str) -> FieldRule:
    match = _FIELD_RULE.fullmatch(text)
    if match is None or not match[3]:
        raise ValueError(f"invalid rule '{text}': use exact:FIELD=VALUE[,VALUE...] or regex:FIELD=REGEX")
    if match[1].lower() == "exact":
        return FieldRule(match[2], frozenset(value.strip() for value in match[3].split(",")))
    try:
        with warnings.catch_warnings(action="error"):  # [[:alpha:]] would only warn, and match something else
            return FieldRule(match[2], regex=re.compile(match[3]))
    except (re.error, Warning, OverflowError, RecursionError) as err:
        raise ValueError(f"invalid regular expression '{match[3]}': {err}") from err


def parse_calendar_rule(text: str) -> CalendarRule:
    match = _CALENDAR_RULE.fullmatch(text)
    if match is None:
        raise ValueError(f"invalid time range '{text}': use [DAYS] H[:MM]-H[:MM], like mon..fri 8:00-17:00")
    start, end = _minutes(match[2], match[3]), _minutes(match[4], match[5])
    if start >= end:
        raise ValueError(f"time range '{text}' must end after it starts: split it at midnight (24:00)")
    return CalendarRule(_days(match[1] or "mon..sun"), start, end)


def parse_template(text: str) -> list[str | Placeholder]:
    """Split a template into literal text and placeholders."""
    parts: list[str | Placeholder] = []
    position = 0
    for match in _PLACEHOLDER.finditer(text):
        parts += [text[position : match.start()], _placeholder((match[1] or match[2] or "").strip())]
        position = match.end()
    parts.append(text[position:])
    if any(isinstance(part, str) and "{{" in part for part in parts):
        raise ValueError("the template has '{{' without a matching '}}'")
    return parts


def parse_pair(text: str) -> tuple[str, str | None]:
    """Return the name and decoded value of ``name=X,value=BASE64``; the value is None if it is left out."""
    pair = properties(text, "")
    if not pair.keys() <= {"name", "value"} or not _PAIR_NAME.fullmatch(pair.get("name", "")):
        raise ValueError("expected name=NAME,value=BASE64, with a name without spaces or colons")
    return pair["name"], decode_base64(pair["value"]) if "value" in pair else None


def decode_base64(text: str) -> str:
    try:
        return base64.b64decode(text + "=" * (-len(text) % 4), validate=True).decode()
    except ValueError:
        raise ValueError("the value is not Base64-encoded UTF-8 text: encode it with 'base64 -w0'") from None


def _minutes(hour: str, minute: str | None) -> int:
    minutes = int(hour) * 60 + int(minute or 0)
    if int(minute or 0) >= 60 or minutes > MINUTES_PER_DAY:
        raise ValueError(f"invalid time of day '{hour}:{minute or '00'}'")
    return minutes


def _days(text: str) -> frozenset[int]:
    days: set[int] = set()
    for part in text.lower().split(","):
        ends = [name.strip() for name in re.split(r"\.\.|-", part, maxsplit=1)]
        if not all(name in _DAY_NUMBERS for name in ends):
            raise ValueError(f"invalid weekday in '{part.strip()}': use mon, tue, wed, thu, fri, sat, sun")
        first, last = _DAY_NUMBERS[ends[0]], _DAY_NUMBERS[ends[-1]]
        days.update((first + step) % 7 for step in range((last - first) % 7 + 1))
    return frozenset(days)


def _placeholder(expression: str) -> Placeholder:
    match = _EXPRESSION.fullmatch(expression)
    key = match and (match[3] or match[4])
    if (
        match is None
        or match[1] not in (None, *FUNCTIONS)
        or match[2] not in (("fields", "secrets") if key else VARIABLES)
    ):
        raise ValueError(
            f"unsupported placeholder '{{{{ {expression} }}}}': use title, message, severity, timestamp, "
            f"fields.NAME or secrets.NAME, optionally after one of {', '.join(FUNCTIONS)}"
        )
    return Placeholder(match[1], match[2], key)
