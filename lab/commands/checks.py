"""`./dev check` and `./dev test`: which tools run, in which order, and one summary at the end."""

from __future__ import annotations

import json
import os
import subprocess
import textwrap
import time
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import IO

from lab.progress import Step
from lab.setup import ROOT, VENV
from lab.testrun import times
from lab.testrun.pool import STRICT, WORKERS

WEB = ("npm", "--silent", "--prefix", "web", "run")
TYPES_SEEN = "node_modules/.cache/types.tsbuildinfo"
"""What the compiler knows of the last time, below web/. The linter's own cache is not used: a file's verdict
depends on the types of others, which that cache does not look at."""
YEARS = "tests/unit/cli/test_eleven_years.py"
"""Half a minute: too long for the quick part."""
QUICK = (
    ("lint", ("ruff", "check", "--quiet", ".")),
    ("format", ("ruff", "format", "--check", "--quiet", ".")),
    ("types", ("mypy",)),
    (
        "unit, fuzz corpus, simulation",
        (
            *("pytest", "-q", "-n", "2", "-m", "not long", f"--ignore={YEARS}"),
            *("tests/unit", "tests/fuzz", "tests/simulation"),
        ),
    ),
    ("web: API types", (*WEB, "api")),
    ("web: lint", (*WEB, "lint")),
    ("web: types", (*WEB, "types", "--", "--incremental", "--tsBuildInfoFile", TYPES_SEEN)),
    ("web: unit", (*WEB, "test")),
)
COMPILING = "compiling modules of pmxcfs"
COMPILED = (
    (COMPILING, ("python", "-m", "lab.building.compiling")),
    (
        "unit, simulation of the compiled modules",
        (
            *("pytest", "-q", "-n", "2", "-m", "not long", "--compiled"),
            *("tests/unit/pmxcfs", "tests/unit/fuse", "tests/unit/corosync/test_corosync_cpg.py"),
            *("tests/simulation/test_simulation.py", "tests/simulation/test_status_simulation.py"),
        ),
    ),
)
"""Before the slow part, whose daemons run them then, as those of the package do."""
REAL = "core tests on this machine and on several nodes"
CORE = (
    *("pytest", "-q", "--durations", "10", "-m", "core", f"--report={times.CORE_REPORT}"),
    *("-n", str(WORKERS), "--dist", "loadfile", "--no-loadscope-reorder"),
)
TESTS_FAILED = 1
"""pytest's exit status when it ran to the end and some tests failed."""

BESIDE = (COMPILING, "web: API types", "web: lint", "web: types", "web: unit")
"""Parts that run beside the others from the beginning, one after the other: each keeps one processor busy,
as most of the others do. What they print is shown in their place."""

SILENT = ("types",)
"""Parts that print nothing until they have finished: somebody else has to show that they are at work."""
SHOWN_FROM_SECONDS = 2.0
COMMAND_COLUMNS = 200
LOGS = ROOT / "artifacts/check"


def write_reference() -> int:
    """Make docs/reference from the declarations; the exit status."""
    command = [str(VENV / "bin/python"), "-m", "quorate.cli.reference", str(ROOT / "docs/reference")]
    return subprocess.run(command, cwd=ROOT, check=False).returncode


def format_files(files: Sequence[str]) -> int:
    """Sort the imports of these files and format them; return the exit status."""
    return _run(("ruff", "check", "-q", "--fix", "--select=I", *files)) or _run(
        ("ruff", "format", "-q", *files)
    )


def check() -> int:
    """The quick part; the exit status."""
    return _run_all(QUICK)


def test(core_files: Sequence[str]) -> int:
    """Run the quick part and the core tests of these files; return the exit status."""
    os.environ[STRICT] = "1"
    return _run_all((*QUICK, *COMPILED, (REAL, (*CORE, *core_files))))


def run_pytest(arguments: Sequence[str]) -> int:
    return _run(("pytest", *arguments))


def _run_all(parts: Sequence[tuple[str, Sequence[str]]]) -> int:
    """Run every part, also after a failure, so that one run tells everything."""
    results = []
    begun = time.monotonic()
    pool = ThreadPoolExecutor(max_workers=1)
    try:
        beside = {title: pool.submit(_run_to_log, title, argv) for title, argv in parts if title in BESIDE}
        for title, argv in parts:
            print(f"\n== {title}: {textwrap.shorten(' '.join(argv), COMMAND_COLUMNS)}", flush=True)
            started = time.monotonic()
            if title == REAL:
                times.CORE_REPORT.unlink(missing_ok=True)
            if title in beside:
                code, took = _await(title, beside[title])
            else:
                code = _run_silent(title, argv) if title in SILENT else _run(argv)
                if code == TESTS_FAILED and title == REAL:
                    code = _retry_marked()
                took = time.monotonic() - started
            results.append((title, code, took))
    finally:
        pool.shutdown(cancel_futures=True)
    print(f"\n== summary ({(time.monotonic() - begun) / 60:.1f} minutes)")
    for title, code, took in results:
        print(f"{'failed' if code else 'passed':8}{took:7.1f} s  {title}")
    return 1 if any(code for _, code, _ in results) else 0


def _retry_marked() -> int:
    """Run the failed tests again if every one of them is marked ``retry``; return the exit status."""
    failed = json.loads(times.CORE_REPORT.read_text())["failed"] if times.CORE_REPORT.exists() else {}
    if not failed or not all(failed.values()):
        return TESTS_FAILED
    print("\n== RETRIED, since they are marked so:")
    print("".join(f"  {test}: {reason}\n" for test, reason in failed.items()), end="", flush=True)
    return _run(("pytest", "-v", *failed))


def _run(argv: Sequence[str], output: IO[bytes] | None = None) -> int:
    program = VENV / "bin" / argv[0]
    found = str(program) if program.exists() else argv[0]  # npm is Debian's
    return subprocess.run([found, *argv[1:]], cwd=ROOT, check=False, stdout=output, stderr=output).returncode


def _run_silent(title: str, argv: Sequence[str]) -> int:
    """Behind a progress line; what it printed follows."""
    with Step(title, quiet_below=SHOWN_FROM_SECONDS):
        code, _ = _run_to_log(title, argv)
    _show_log(title)
    return code


def _await(title: str, running: Future[tuple[int, float]]) -> tuple[int, float]:
    """The same for a part that runs already: exit status, and its own seconds."""
    with Step(title, quiet_below=SHOWN_FROM_SECONDS):
        found = running.result()
    _show_log(title)
    return found


def _run_to_log(title: str, argv: Sequence[str]) -> tuple[int, float]:
    started = time.monotonic()
    log = _log_of(title)
    log.parent.mkdir(parents=True, exist_ok=True)
    with log.open("wb") as output:
        code = _run(argv, output)
    return code, time.monotonic() - started


def _show_log(title: str) -> None:
    print(_log_of(title).read_text(errors="replace"), end="", flush=True)


def _log_of(title: str) -> Path:
    return LOGS / f"{title.replace(': ', '-').replace(' ', '-')}.log"
