"""Runs the table of checks once, each in its own thread, because a storage or another node may hang."""

from __future__ import annotations

import time
from functools import partial

from quorate.health.checks.table import CHECKS
from quorate.health.doctor.gather import LOCAL_SECONDS
from quorate.health.doctor.problems import Kind
from quorate.health.doctor.rules import by_urgency
from quorate.health.doctor.trouble import Trouble, failed_checks
from quorate.node.background_call import BackgroundCall
from quorate.node.host import Host


def examine(host: Host, timeout: float | None = None) -> tuple[list[Trouble], list[str]]:
    """Return the problems, most urgent first, and what could not be checked. Changes nothing."""
    started, seconds = time.monotonic(), timeout or LOCAL_SECONDS
    running = [
        (
            check,
            BackgroundCall(
                partial(check.thorough, host, seconds) if check.thorough else partial(check.run, host)
            ),
        )
        for check in CHECKS
    ]
    problems: list[Trouble] = []
    for check, call in running:
        if check.needs_mount and any(each.kind is Kind.FILE_SYSTEM_DOWN for each in problems):
            continue
        limit = seconds + (check.timeout or 0) if check.thorough else max(seconds, check.timeout or 0)
        found = call.result(started + limit) or ()
        # A deep row may repeat, from published facts, what the doctor has just seen for itself
        seen = {(each.kind, each.subject, each.part) for each in problems if check.is_deep}
        problems += (each for each in found if (each.kind, each.subject, each.part) not in seen)
        if call.failure:
            problems += failed_checks([f"{check.subject}: {call.failure}"])
    if any(each.kind is Kind.UNFINISHED_RENAME for each in problems):  # which leaves guests at the old name
        problems = [each for each in problems if each.kind is not Kind.GUESTS_STRANDED]
    unchecked = [each.evidence for each in problems if each.kind is Kind.CHECK_FAILED]
    return by_urgency(each for each in problems if each.kind is not Kind.CHECK_FAILED), unchecked
