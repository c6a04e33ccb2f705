"""Run shards or the regular tier, and print the status of the shards."""

from __future__ import annotations

import hashlib
import math
import os
import re
import secrets
import subprocess
import time
from collections.abc import Sequence
from dataclasses import replace

from lab.errors import LabError
from lab.roots.releases import own_suite
from lab.setup import VENV
from lab.testrun import times
from lab.testrun.plan import SLOW, Plan
from lab.testrun.pool import SEED, WORKERS, Job, Outcome, run_jobs
from lab.testrun.results import ShardResult, Tree

LOG_LINES = 150
"""How much of a failed file's output is printed."""


def results_of(plan: Plan, names: Sequence[str] = (), release: str | None = None) -> list[ShardResult]:
    """Return the named shards, or all on each release that they have to pass on. Raises LabError."""
    tree, own = Tree(plan.root), own_suite()
    if names:
        return [ShardResult(plan, plan.shard(name), release or own, tree) for name in dict.fromkeys(names)]
    return [
        ShardResult(plan, shard, suite, tree)
        for shard in plan.shards.values()
        for suite in dict.fromkeys([own, *shard.also_on])
        if release in (None, suite)
    ]


def print_status(results: Sequence[ShardResult]) -> None:
    print(f"{'shard':35}{'kernel':8}{'state':14}{'last pass':12}{'commit':10}minutes")
    for result in results:
        line = f"{result.name:35}{result.shard.kernel:8}{result.state():14}"
        if record := result.record():
            minutes = expected_minutes(result)
            line += f"{record['date'][:10]:12}{record['commit'][:8]:10}{minutes:7.1f}"
            if minutes > result.shard.minutes:
                line += f"  over its limit of {result.shard.minutes}"
            if any("failures" in run for run in record["files"].values()):
                line += "  flaky: also failed on that code"
        if done := len(result.files) - len(result.remaining()):
            line += f"  resumes after {done} of {len(result.files)} files"
        print(line.rstrip())


def expected_minutes(result: ShardResult) -> float:
    """Estimate how long the shard takes alone, from its last pass or else from its limit."""
    seconds = [run["seconds"] for run in result.record().get("files", {}).values()]
    return max(*seconds, sum(seconds) / WORKERS) / 60 if seconds else result.shard.minutes


def oldest_that_fit(results: Sequence[ShardResult], minutes: float = math.inf) -> list[ShardResult]:
    """Choose among the shards that are not current, beginning with those that have never passed."""
    chosen = []
    for result in sorted(results, key=lambda result: result.record().get("date", "")):
        if result.state() != "current" and expected_minutes(result) <= minutes:
            chosen.append(result)
            minutes -= expected_minutes(result)
    return chosen


def run_shards(plan: Plan, results: Sequence[ShardResult], workers: int) -> int:
    """Run what these shards have not passed yet, and record each complete pass. Return the exit status."""
    given = int(os.environ.get(SEED) or 0)
    fresh = 1 + secrets.randbelow(1_000_000)
    recorded = times.seconds_per_file("regular", "long")
    jobs: dict[Job, ShardResult] = {}
    for result in results:
        options = (f"--shard={result.shard.name}", f"--release={result.release}")
        if result.release == own_suite():  # ./dev test has these
            options += ("-m", "not core")
        expected = {file: recorded.get(file, times.UNRECORDED_SECONDS) for file in result.remaining()}
        for file in sorted(expected, key=expected.__getitem__, reverse=True):
            seed = given or result.seed_to_repeat(file) or fresh
            jobs[Job(result.name, file, options, expected[file], seed)] = result
    print(f"== {len(jobs)} files of {len(results)} shards; logs in artifacts/reports", flush=True)
    unfinished = {result: problem for result in results if (problem := result.finish())}
    outcomes = []
    for outcome in run_jobs(plan.root, list(jobs), workers):
        _print_outcome(outcome)
        outcomes.append(outcome)
        result = jobs[outcome.job]
        result.add(outcome.job.file, passed=outcome.passed, seconds=outcome.seconds, seed=outcome.job.seed)
        if problem := result.finish():
            unfinished[result] = problem
        else:
            del unfinished[result]
    status = _print_summary(outcomes)
    for result in results:
        verdict = f"not recorded: {unfinished[result]}" if result in unfinished else "passed and recorded"
        print(f"{result.name}: {verdict}")
    return status


def run_regular(plan: Plan, minutes: float, workers: int) -> int:
    """Run as much of the regular tier as fits, with fixed seeds. Return the exit status."""
    deadline = time.monotonic() + 60 * minutes
    recorded, always = times.seconds_per_file("regular"), plan.files(plan.always)
    commit = Tree(plan.root).commit
    tests = _regular_tests(plan)
    required, optional = list[Job](), list[Job]()
    for file, names in tests.items():
        job = Job("regular", file, ("-m", "regular"), recorded.get(file, times.UNRECORDED_SECONDS))
        if file in always:  # in a row, its tests would outlast the deadline while other workers are idle
            required += [replace(job, required=True, test=name) for name in names]
        else:
            optional.append(job)
    required.sort(key=lambda job: -job.expected)
    # Each commit has another order, so that the same files are not left out every time
    optional.sort(key=lambda job: hashlib.sha256(f"{commit}{job.file}".encode()).digest())
    jobs = required + optional
    print(f"== {len(tests)} files of the regular tier; logs in artifacts/reports", flush=True)
    outcomes = []
    for outcome in run_jobs(plan.root, jobs, workers, deadline - time.monotonic()):
        _print_outcome(outcome)
        outcomes.append(outcome)
    for file in sorted({job.file for job in jobs} - {outcome.job.file for outcome in outcomes}):
        print(f"NOT RUN, for lack of time: {file}")
    return _print_summary(outcomes)


def _regular_tests(plan: Plan) -> dict[str, list[str]]:
    """Return the regular tests of each file, as ``::NAME``."""
    paths = [path for path in SLOW if (plan.root / path).exists()]
    argv = [str(VENV / "bin/pytest"), "--collect-only", "-q", "-m", "regular", *paths]
    done = subprocess.run(argv, cwd=plan.root, capture_output=True, text=True, check=False)
    if done.returncode:
        raise LabError(f"pytest cannot list the regular tests:\n{done.stdout}{done.stderr}")
    tests: dict[str, list[str]] = {}
    for file, name in re.findall(r"^(tests/\S+?\.py)(::.+)", done.stdout, re.MULTILINE):
        tests.setdefault(file, []).append(name)
    return tests


def _print_outcome(outcome: Outcome) -> None:
    verdict = "passed" if outcome.passed else "FAILED"
    print(f"{verdict}{outcome.seconds:6.0f} s {outcome.passed_tests:4} ok  {outcome.job.name}", flush=True)
    for line in outcome.log.read_text(errors="replace").splitlines():
        if line.startswith("RETRIED"):
            print(line, flush=True)


def _causes(log: str) -> list[str]:
    """Return the first error's place and first lines, which a long message pushes out of the log's end."""
    places = re.findall(r"^tests/\S+\.py:\d+: \S.*", log, re.MULTILINE)
    return [line[:200] for line in places[:2] + re.findall(r"^E  .*", log, re.MULTILINE)[:5]]


def _print_summary(outcomes: Sequence[Outcome]) -> int:
    failed = [outcome for outcome in outcomes if not outcome.passed]
    for outcome in failed:
        print(f"\n== the end of {outcome.log} ({SEED}={outcome.job.seed})")
        print("\n".join(outcome.log.read_text(errors="replace").splitlines()[-LOG_LINES:]))
    names = [name for outcome in failed for name in outcome.failed_tests or [outcome.job.file]]
    print("\n== summary")
    for outcome in failed:
        print(*_causes(outcome.log.read_text(errors="replace")), sep="\n")
    print(*(f"FAILED {name}" for name in names), sep="\n")
    print(f"{sum(outcome.passed_tests for outcome in outcomes)} passed, {len(names)} failed")
    return 1 if failed else 0
