"""Matcher rules, read from the file's syntax."""

from datetime import UTC, datetime

import pytest

from quorate.config.notifications import NotificationConfig
from quorate.notify import Event, Severity
from quorate.notify.matchers import matches

EVENT = Event("t", "x", Severity.ERROR, {"type": "fencing", "hostname": "node2"}, time=0)
FRIDAY_17_00 = datetime(2026, 12, 25, 17, 0, tzinfo=UTC)


def matcher(lines):
    text = "matcher: mm\n" + "".join(f"\t{line}\n" for line in lines.split("|"))
    return NotificationConfig(text).entries()["mm"]


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ("", True),
        ("invert-match true", True),
        ("mode any", True),
        ("match-severity warning, error", True),
        ("match-severity info", False),
        ("match-severity info|invert-match", True),
        ("match-severity info|invert-match false", False),
        ("match-severity info|match-severity error", False),
        ("match-severity info|match-severity error|mode any", True),
        ("match-field exact:type=vzdump, fencing", True),
        ("match-field exact:type=fenc", False),
        ("match-field regex:hostname=de[0-9]", True),
        ("match-field regex:hostname=^de", False),
        ("match-field regex:job-id=.*", False),
        ("match-calendar 8-17", False),
        ("match-calendar 17-24", True),
        ("match-calendar mon..fri 8:00-17:01", True),
        ("match-calendar Mon-Fri 8:00 - 18:00", True),
        ("match-calendar sat,sun 0-24", False),
        ("match-calendar tue, thursday..mon 0-24", True),
    ],
)
def test_rules(lines, expected):
    assert matcher(lines).problems == ()
    assert matches(matcher(lines), EVENT, FRIDAY_17_00) is expected


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        ("match-calendar 22-6", "split it at midnight"),
        ("match-calendar 8:60-9", "invalid time of day"),
        ("match-calendar 8-25", "invalid time of day"),
        ("match-calendar mo 8-9", "invalid weekday"),
        ("match-calendar mon..fri", "invalid time range"),
        ("match-field type=vzdump", "use exact:"),
        ("match-field regex:type=(", "invalid regular expression"),
        ("match-field regex:type=[[:alpha:]]", "invalid regular expression"),
        ("match-severity", "invalid severity"),
        ("disable maybe", "boolean"),
    ],
)
def test_invalid_line_is_reported_with_its_number(line, problem):
    (reported,) = matcher(line).problems
    assert reported.startswith("notifications.cfg line 2: ")
    assert problem in reported
