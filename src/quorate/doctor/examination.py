"""Runs all checks of a node, each in its own thread, because a storage or another node may hang."""

from __future__ import annotations

import time
from dataclasses import replace
from functools import partial
from typing import TypeVar

from quorate.doctor.checks.ha import CHECKUP_SECONDS, Checkup, check_ha
from quorate.doctor.checks.table import CHECKS
from quorate.doctor.checks.vm_devices import device_mismatches
from quorate.doctor.checks.vms import review_configs, review_images
from quorate.doctor.gather import LOCAL_SECONDS, gather
from quorate.doctor.problems import Trouble
from quorate.doctor.rules import by_urgency, troubles
from quorate.guests.qemu.run.run_state import paused_by_io_error
from quorate.node.background_call import Look
from quorate.node.host import Host

T = TypeVar("T")


def examine(host: Host, timeout: float | None = None) -> tuple[list[Trouble], list[str]]:
    """Return the problems, most urgent first, and what could not be checked. Changes nothing."""
    started, seconds = time.monotonic(), timeout or LOCAL_SECONDS
    configs, images = Look(partial(review_configs, host)), Look(partial(review_images, host))
    ha = Look(partial(check_ha, host))
    running = [(check, Look(partial(check.run, host))) for check in CHECKS]
    mismatches = Look(partial(device_mismatches, host))
    states = Look(partial(paused_by_io_error, host.settings))
    facts = gather(host, seconds)
    unchecked = [*facts.unchecked]

    def result(subject: str, call: Look[T], limit: float | None = None) -> T | None:
        value = call.result(started + (limit or seconds))
        if call.failure:
            unchecked.append(f"{subject}: {call.failure}")
        return value

    facts, checkup = replace(facts, io_errors=result("the VMs' run states", states) or ()), Checkup()
    if facts.mounted:
        facts = replace(facts, device_mismatches=result("the VMs' devices", mismatches) or {})
        findings = (result("the VMs' configs", configs) or []) + (
            result("the VMs' disk images", images) or []
        )
        facts = replace(facts, vm_findings=findings)
        checkup = result("HA", ha, CHECKUP_SECONDS + seconds) or checkup
        unchecked += checkup.unchecked
    problems: list[Trouble] = []
    for check, call in running:
        if facts.mounted:
            problems += result(check.subject, call, check.timeout) or ()
        elif not check.needs_mount:
            problems += call.result(started + seconds) or ()
    return by_urgency(
        [*troubles(replace(facts, unchecked=unchecked)), *problems, *checkup.troubles]
    ), unchecked
