"""The rule of ./dev test for skips, and its report, in a pytest of their own."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

from lab.setup import ROOT
from lab.testrun.pool import STRICT

TESTS = """
import pytest
def test_listed(): pytest.skip("needs Linux 6.16")
@pytest.mark.skipif(True, reason="swtpm is not installed")
def test_unlisted(): pass
def test_fails(): assert False
"""


def run_pytest(directory: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    argv = [sys.executable, "-m", "pytest", "-p", "tests.conftest", "-p", "xdist", *arguments]
    env = {**os.environ, STRICT: "1", "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    return subprocess.run(argv, cwd=directory, env=env, capture_output=True, text=True, check=False)


def test_unlisted_skips_fail_and_reach_the_report_from_a_worker(tmp_path: Path) -> None:
    (tmp_path / "test_a.py").write_text(TESTS)
    (tmp_path / "test_b.py").write_text("import pytest\npytest.importorskip('no_such_module')\n")
    done = run_pytest(tmp_path, "-n", "1", "--report=report.json")
    assert done.returncode == 1, done.stdout + done.stderr
    report = json.loads((tmp_path / "report.json").read_text())
    assert report["failed"] == ["test_a.py::test_fails", "test_a.py::test_unlisted", "test_b.py"]
    assert report["skipped"] == {"test_a.py::test_listed": "needs Linux 6.16"}
    assert set(report["times"]["test_a.py::test_fails"]) == {"setup", "wall", "cpu"}
