"""Run test files in parallel, each in a pytest process of its own."""

from __future__ import annotations

import json
import math
import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from lab.setup import VENV

WORKERS = 4
"""For two CPUs: a lab waits for Corosync much of the time."""
SEED = "QUORATE_TEST_SEED"
"""Environment variable; without it, or with 0, every run has the same seeds."""
STRICT = "QUORATE_TEST_STRICT"
"""Environment variable: a skip fails unless tests/support/ci_rules.py lists its reason."""
KEPT_DISKS = "QUORATE_TEST_KEPT_DISKS"
"""Environment variable: the directory in which the processes of a run share the disks of booted nodes."""
NO_TESTS = 5
"""pytest's exit status when it has selected no test."""
POLL_SECONDS = 0.2
REMINDER_SECONDS = 120
OVERRUN_SECONDS = 1200
"""How long a file may run past both the deadline and its recorded time."""
CLEANUP_SECONDS = 60
"""How long an interrupted pytest may take to stop its labs."""


@dataclass(frozen=True, slots=True)
class Job:
    """``expected``: its recorded seconds. ``required``: it starts even if it will miss the deadline.

    ``test``: the only test of the file to run, as ``::NAME``.
    """

    group: str
    file: str
    options: tuple[str, ...]
    expected: float
    seed: int = 0
    required: bool = False
    test: str = ""

    @property
    def name(self) -> str:
        module = self.file.removeprefix("tests/").removesuffix(".py")
        return f"{self.group}:{module}{self.test}".replace("/", ".")


@dataclass(frozen=True, slots=True)
class Outcome:
    job: Job
    passed: bool
    seconds: float
    passed_tests: int
    failed_tests: tuple[str, ...]
    log: Path


def run_jobs(root: Path, jobs: Sequence[Job], workers: int, seconds: float = math.inf) -> Iterator[Outcome]:
    """Start the jobs in their order, and yield each outcome.

    Leave out those that will not end in time. One that runs far too long is interrupted, and fails.
    """
    waiting, running = list(jobs), list[_Running]()
    shown = time.monotonic()
    deadline = shown + seconds
    with tempfile.TemporaryDirectory(prefix="quorate-disks-") as disks:
        try:
            while waiting or running:
                while waiting and len(running) < workers:
                    job = waiting.pop(0)
                    if job.required or time.monotonic() + job.expected < deadline:
                        running.append(_Running(root, job, disks))
                time.sleep(POLL_SECONDS)
                overdue = [each for each in running if each.is_overdue(deadline)]
                for each in overdue:
                    print(f"INTERRUPTED, far past the time limit: {each.job.file}", flush=True)
                _interrupt([each.process for each in overdue])
                for ended in [each for each in running if each.process.poll() is not None]:
                    running.remove(ended)
                    shown = time.monotonic()
                    yield ended.outcome()
                if time.monotonic() > shown + REMINDER_SECONDS:
                    shown = time.monotonic()
                    names = ", ".join(Path(each.job.file).stem for each in running)
                    print(f"running {names}; {len(waiting)} files wait", flush=True)
        finally:
            _interrupt([each.process for each in running])


class _Running:
    def __init__(self, root: Path, job: Job, disks: str) -> None:
        self.job = job
        self._log = root / f"artifacts/reports/{job.name}.log"
        self._report = self._log.with_suffix(".json")
        self._log.parent.mkdir(parents=True, exist_ok=True)
        self._report.unlink(missing_ok=True)
        self._started = time.monotonic()
        argv = [
            str(VENV / "bin/pytest"),
            "-v",
            "-p",
            "lab.testrun.early_failures",
            f"--report={self._report}",
        ]
        argv += [*job.options, job.file + job.test]
        env = {**os.environ, STRICT: "1", SEED: str(job.seed), KEPT_DISKS: disks, "PYTEST_ADDOPTS": ""}
        with self._log.open("wb") as log:
            self.process = subprocess.Popen(
                argv, cwd=root, env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=0
            )

    def is_overdue(self, deadline: float) -> bool:
        return time.monotonic() > max(deadline, self._started + self.job.expected) + OVERRUN_SECONDS

    def outcome(self) -> Outcome:
        seconds, code = time.monotonic() - self._started, self.process.returncode
        if not self._report.exists():
            return Outcome(self.job, False, seconds, 0, (), self._log)
        report = json.loads(self._report.read_text())
        all_elsewhere = code == NO_TESTS and report["deselected"] > 0
        passed = code == 0 or all_elsewhere
        return Outcome(self.job, passed, seconds, report["passed"], tuple(report["failed"]), self._log)


def _interrupt(processes: Sequence[subprocess.Popen[bytes]]) -> None:
    for process in processes:
        process.send_signal(signal.SIGINT)
    for process in processes:
        try:
            process.wait(CLEANUP_SECONDS)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
