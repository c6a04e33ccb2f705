"""pytest plugin that writes the results and times of a run to a JSON file (``--report``)."""

from __future__ import annotations

import json
import os
from collections import Counter, defaultdict
from collections.abc import Generator
from pathlib import Path

import pytest


class RunReport:
    """Workers attach CPU time to each report; the process that receives all reports writes the file.

    ``cpu`` is that of pytest and the children it waited for. The queue measures that of the labs.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._cpu = 0.0
        self._times: dict[str, Counter[str]] = defaultdict(Counter)
        self._passed: list[str] = []
        self._failed: set[str] = set()
        self._skipped: dict[str, str] = {}
        self._deselected = 0

    def pytest_deselected(self, items: list[pytest.Item]) -> None:
        self._deselected += len(items)

    def pytest_collection_finish(self) -> None:
        self._cpu = _cpu_seconds()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        before, self._cpu = self._cpu, _cpu_seconds()
        report.cpu_seconds = self._cpu - before
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        times = self._times[report.nodeid.partition("[")[0]]
        times.update(setup=report.duration if report.when == "setup" else 0.0, wall=report.duration)
        times.update(cpu=getattr(report, "cpu_seconds", 0.0))  # none if the worker crashed
        if report.when == "call" and report.passed:
            self._passed.append(report.nodeid)
        self.pytest_collectreport(report)

    def pytest_collectreport(self, report: pytest.CollectReport | pytest.TestReport) -> None:
        if report.failed:
            self._failed.add(report.nodeid)
        elif report.skipped and isinstance(report.longrepr, tuple):
            self._skipped[report.nodeid] = report.longrepr[2].removeprefix("Skipped: ")

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if hasattr(session.config, "workerinput"):
            return
        report = {
            "times": {
                test: {kind: round(seconds, 2) for kind, seconds in times.items()}
                for test, times in sorted(self._times.items(), key=lambda item: -item[1]["wall"])
            },
            "passed": [test for test in self._passed if test not in self._failed],
            "failed": sorted(self._failed),
            "skipped": self._skipped,
            "deselected": self._deselected,
        }
        self._path.parent.mkdir(parents=True, exist_ok=True)
        self._path.write_text(json.dumps(report, indent=1) + "\n")


def _cpu_seconds() -> float:
    return sum(os.times()[:4])
