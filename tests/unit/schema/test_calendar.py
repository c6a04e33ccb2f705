"""Schedules: the original's vectors, and the search compared with brute force."""

import json
import random
from datetime import UTC, datetime
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest

from quorate.schema.calendar import CalendarError, parse_schedule

VECTORS = json.loads((Path(__file__).parents[2] / "vectors/calendar.json").read_text())["calendar"]
VIENNA = ZoneInfo("Europe/Vienna")
END_OF_SUMMER = 1792890000
"""Vienna's clocks go from 03:00 back to 02:00."""


@pytest.mark.parametrize("vector", VECTORS, ids=lambda vector: vector["expression"])
def test_vector(vector):
    if vector.get("error") or vector.get("error_dev"):
        with pytest.raises(CalendarError, match="calendar event"):
            parse_schedule(vector["expression"])
        return
    schedule, after = parse_schedule(vector["expression"]), vector["after"]
    for expected in vector.get("next_dev", vector["next"]):
        after = schedule.next_after(after, ZoneInfo(vector["tz"]))
        is_second_pass = vector.get("repeated_hour") and 0 <= expected - END_OF_SUMMER < 3600
        assert after == (expected - 3600 if is_second_pass and not schedule.utc else expected)


def test_schedule_of_seconds_does_not_pause_in_the_repeated_hour():
    schedule = parse_schedule("*:*:*/10")
    for after in range(END_OF_SUMMER - 3620, END_OF_SUMMER + 3620, 10):
        assert schedule.next_after(after, VIENNA) == after + 10


@pytest.mark.parametrize(
    "text", ["UTC", "mon-fri", "1-2-3-4", "1:2:3:4", "*,5", "\u0663:00", "1" * 300, "mon.."]
)
def test_malformed_schedule_is_refused(text):
    with pytest.raises(CalendarError):
        parse_schedule(text)


def test_times_outside_the_calendar_do_not_overflow():
    assert parse_schedule("daily UTC").next_after(-1e18) == 86400
    assert parse_schedule("daily").next_after(1e18) is None


def test_search_agrees_with_brute_force():
    rng = random.Random(1)
    for _ in range(40):
        days, hours, minutes = (set(rng.sample(range(1, top), 3)) for top in (8, 24, 60))
        text = "*-{}/7 {}:{}".format(min(days), *(",".join(map(str, each)) for each in (hours, minutes)))
        after = rng.randrange(1_700_000_000, 1_900_000_000)
        moment = datetime.fromtimestamp(expected := after // 60 * 60 + 60, UTC)
        while not (moment.minute in minutes and moment.hour in hours and (moment.day - min(days)) % 7 == 0):
            moment = datetime.fromtimestamp(expected := expected + 60, UTC)
        assert parse_schedule(text).next_after(after, UTC) == expected, text
