"""Runs all checks of a node, each in its own thread, because a storage or another node may hang."""

from __future__ import annotations

import time
from functools import partial
from typing import TypeVar

from quorate.doctor.checks.ha import CHECKUP_SECONDS, Checkup, check_ha
from quorate.doctor.checks.table import CHECKS
from quorate.doctor.gather import LOCAL_SECONDS, gather
from quorate.doctor.problems import Kind, Trouble
from quorate.doctor.rules import by_urgency, troubles
from quorate.node.background_call import Look
from quorate.node.host import Host

T = TypeVar("T")


def examine(host: Host, timeout: float | None = None) -> tuple[list[Trouble], list[str]]:
    """Return the problems, most urgent first, and what could not be checked. Changes nothing."""
    started, seconds = time.monotonic(), timeout or LOCAL_SECONDS
    ha = Look(partial(check_ha, host))
    running = [(check, Look(partial(check.run, host))) for check in CHECKS]
    facts = gather(host, seconds)
    unchecked = [*facts.unchecked]

    def result(subject: str, call: Look[T], limit: float | None = None) -> T | None:
        value = call.result(started + (limit or seconds))
        if call.failure:
            unchecked.append(f"{subject}: {call.failure}")
        return value

    checkup = (result("HA", ha, CHECKUP_SECONDS + seconds) if facts.mounted else None) or Checkup()
    unchecked += checkup.unchecked
    problems = [*troubles(facts), *checkup.troubles]
    for check, call in running:
        if facts.mounted:
            found = result(check.subject, call, max(check.timeout or 0, seconds)) or ()
            # These repeat, from published facts, some of what the doctor has just seen for itself
            seen = {(each.kind, each.subject, each.part) for each in problems if check.is_deep}
            problems += (each for each in found if (each.kind, each.subject, each.part) not in seen)
        elif not check.needs_mount:
            problems += call.result(started + seconds) or ()
    unchecked += (each.evidence for each in problems if each.kind is Kind.CHECK_FAILED)
    return by_urgency(each for each in problems if each.kind is not Kind.CHECK_FAILED), unchecked
