"""Decides whether a matcher selects an event. No I/O."""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import datetime

from quorate.config.notification_syntax import parse_calendar_rule, parse_field_rule, parse_severity_rule
from quorate.config.notifications import Entry
from quorate.notify.event import Event

Search = Callable[[re.Pattern[str], str], object]


def matches(matcher: Entry, event: Event, local_time: datetime, search: Search = re.search) -> bool:
    """Evaluate a matcher's rules. One without rules always matches, even if it is inverted.

    ``local_time`` is the event's time in the node's zone. ``search`` can limit the CPU time of a regex.
    """
    values = matcher.values
    results = [
        *(event.severity in parse_severity_rule(rule) for rule in values.get("match-severity", ())),
        *(_field_matches(rule, event, search) for rule in values.get("match-field", ())),
        *(_time_matches(rule, local_time) for rule in values.get("match-calendar", ())),
    ]
    if not results:
        return True
    matched = any(results) if values.get("mode") == "any" else all(results)
    return matched != bool(values.get("invert-match"))


def _field_matches(text: str, event: Event, search: Search) -> bool:
    rule = parse_field_rule(text)
    value = event.fields.get(rule.field)
    if value is None:
        return False
    return value in rule.values if rule.regex is None else bool(search(rule.regex, value))


def _time_matches(text: str, local_time: datetime) -> bool:
    rule = parse_calendar_rule(text)
    return (
        local_time.weekday() in rule.days
        and rule.start <= local_time.hour * 60 + local_time.minute < rule.end
    )
