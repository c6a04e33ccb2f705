"""The complete run: all tests of one commit, from a copy of it, so that work in the clone can continue.

`hand_over` runs in the clone and chooses the commit. The copy's own ./dev then calls `run_in_copy`.
"""

from __future__ import annotations

import math
import os
import signal
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

from lab.alone import at_once
from lab.errors import LabError
from lab.progress import say
from lab.testrun import runs, times
from lab.testrun.pool import Job, Outcome
from lab.testrun.verdict import FILE, Verdict

COPY = "artifacts/complete"
"""It stays, with its logs and its set-up for the next run."""
CLONE = "QUORATE_TEST_CLONE"
"""Environment variable of the copy's ./dev: the clone that receives the record."""


def hand_over(root: Path, argv: Sequence[str], *, resume: bool) -> int:
    """Run ``./dev test ARGV`` in the copy, and return its exit status. Raises LabError."""
    with at_once(root / f"{COPY}.lock", "makes the complete run of this clone"):
        copy = check_out(root, choose_commit(root, resume=resume))
        env = {**os.environ, CLONE: str(root)}
        with subprocess.Popen(
            [copy / "dev", "test", *argv], cwd=copy, env=env, start_new_session=True
        ) as process:
            try:
                return process.wait()
            except KeyboardInterrupt:
                os.killpg(process.pid, signal.SIGINT)
                return process.wait()


def choose_commit(root: Path, *, resume: bool) -> str:
    """Return HEAD, or with ``resume`` the record's commit if its run is unfinished or has HEAD's code."""
    records = (f":!{FILE}", f":!{times.RECORD}")
    if _git(root, "status", "--porcelain", "--", *records):
        say("The complete run tests a commit. It does not see this clone's uncommitted changes.")
    if resume and (verdict := Verdict.load(root)):
        is_known = _git(root, "rev-list", "--ignore-missing", "-1", verdict.commit)
        if verdict.pending() and not is_known:
            raise LabError(
                f"Cannot resume the run of {verdict.commit[:8]}: this clone lacks that commit. "
                "Fetch it, or run ./dev test --restart."
            )
        if is_known and (
            verdict.pending() or not _git(root, "diff", "--name-only", verdict.commit, "HEAD", "--", *records)
        ):
            return verdict.commit
    return _git(root, "rev-parse", "HEAD")


def check_out(root: Path, commit: str) -> Path:
    """Return the copy, with exactly the files of that commit. Raises LabError."""
    copy = root / COPY
    _git(root, "init", "--quiet", str(copy))
    only_there = (f"--git-dir={copy}/.git", f"--work-tree={copy}")  # never the clone around it
    _git(copy, *only_there, "fetch", "--quiet", "--update-shallow", str(root), commit)
    _git(copy, *only_there, "checkout", "--quiet", "--force", "--detach", commit)
    _git(copy, *only_there, "clean", "--quiet", "--force", "-d")
    return copy


def run_in_copy(
    copy: Path,
    clone: Path,
    jobs: Sequence[Job],
    *,
    workers: int,
    minutes: float,
    only: Sequence[Job] = (),
    restart: bool = False,
    failed: bool = False,
) -> int:
    """Run the jobs that have no result yet, or the ``failed`` ones, and record each outcome in the clone.

    Return 0 if no job fails, and all have run unless ``minutes`` or ``only`` limits them. Raises LabError.
    """
    commit, known = _git(copy, "rev-parse", "HEAD"), {job.name for job in jobs}
    recorded = None if restart else Verdict.load(clone)
    if failed and not recorded:
        raise LabError(f"Cannot repeat the failed jobs: there is no {FILE}. Run ./dev test --all first.")
    verdict = recorded if recorded and (failed or recorded.commit == commit) else Verdict.new(commit, known)
    names = verdict.failing() if failed else verdict.pending()
    for name in sorted(set(names) - known):
        print(f"NOT RUN, because this commit or this machine's release has no such job: {name}")
    began = time.monotonic() - verdict.seconds

    def save(outcome: Outcome) -> None:
        verdict.add(outcome, commit)
        if not failed:
            verdict.seconds = time.monotonic() - began
        verdict.save(clone)
        times.save_measurement(clone, outcome)

    verdict.save(clone)
    runs.run(copy, [job for job in only or jobs if job.name in names], workers, minutes, save)
    verdict.show()
    return int(bool(verdict.failing() or (verdict.pending() and minutes == math.inf and not only)))


def _git(directory: Path, *argv: str) -> str:
    done = subprocess.run(["git", *argv], cwd=directory, capture_output=True, text=True, check=False)
    if done.returncode:
        raise LabError(
            f"The complete run needs Git, but 'git {' '.join(argv)}' failed: {done.stderr.strip()}"
        )
    return done.stdout.strip()
