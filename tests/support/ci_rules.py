"""pytest plugin for the rule of `./dev test` that a skip is a failure, unless its reason is listed."""

from __future__ import annotations

import os
from collections.abc import Generator

import pytest

from lab.testrun.pool import STRICT

ALLOWED_SKIPS = (
    "in C nothing stands between the library and the memory",  # runs in the part without compiled modules
    "needs Linux 6.16",
    "one processor: the process of higher priority would stop the file system too",
    "this host's KVM does not run the checking guest",
)
"""Reasons that no installation can remove. A missing program is none: add it to lab/setup.py."""


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    _fail_unlisted_skip(report)
    return report


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    report = yield
    _fail_unlisted_skip(report)
    return report


def _fail_unlisted_skip(report: pytest.TestReport | pytest.CollectReport) -> None:
    if not (os.environ.get(STRICT) and report.skipped and isinstance(report.longrepr, tuple)):
        return
    reason = report.longrepr[2].removeprefix("Skipped: ")
    if reason not in ALLOWED_SKIPS:
        report.outcome = "failed"
        report.longrepr = (
            f"Skipped ({reason}), which ./dev test does not allow. Install what the test needs in "
            "lab/setup.py, or add the reason to ALLOWED_SKIPS in tests/support/ci_rules.py."
        )
