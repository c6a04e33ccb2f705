"""What ./dev test tries again, and what it never does."""

from __future__ import annotations

import json
import os
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import IO

import pytest

from lab.commands import checks
from lab.testrun import times

PART = ("pytest", "-v", "somewhere")


@pytest.mark.parametrize(
    ("failed", "codes", "status"),
    [
        ({"a.py::test_a": None}, [1], 1),
        ({"a.py::test_a": "slow browser", "b.py::test_b": None}, [1], 1),
        ({}, [1], 1),
        ({"a.py::test_a": "slow browser"}, [2], 1),
        ({"a.py::test_a": "slow browser"}, [1, 1], 1),
        ({"a.py::test_a": "slow browser"}, [1, 0], 0),
    ],
    ids=["unmarked", "one unmarked", "no test named", "interrupted", "fails twice", "marked"],
)
def test_only_marked_tests_are_retried(monkeypatch, tmp_path, failed, codes, status) -> None:
    remaining = list(codes)

    def run(argv: Sequence[str]) -> int:
        times.CORE_REPORT.write_text(json.dumps({"files": {}, "failed": failed}))
        return remaining.pop(0)

    monkeypatch.setattr(times, "CORE_REPORT", tmp_path / "report.json")
    monkeypatch.setattr(checks, "_run", run)
    assert checks._run_all([(checks.REAL, PART)]) == status
    assert remaining == []


def test_default_run_is_strict_and_has_fixed_seeds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "environ", {})
    monkeypatch.setattr(checks, "_run_all", lambda parts: parts[-1][1][-1])
    assert checks.test(["tests/lab/test_a.py"]) == "tests/lab/test_a.py"
    assert os.environ == {checks.STRICT: "1"}


def test_parts_run_beside_each_other_are_shown_in_their_place(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    begun = threading.Event()

    def run(argv: Sequence[str], output: IO[bytes] | None = None) -> int:
        if output is None:
            assert begun.wait(60), "the part beside did not begin before this one ended"
            print(f"said by {argv[0]}")
            return 0
        begun.set()
        output.write(f"said by {argv[0]}\n".encode())
        return int(argv[0] == "broken")

    monkeypatch.setattr(checks, "LOGS", tmp_path)
    monkeypatch.setattr(checks, "_run", run)
    parts = (("unit", ("pytest",)), ("web: lint", ("broken",)), ("web: types", ("tsc",)))
    assert checks._run_all(parts) == 1
    told = [line for line in capsys.readouterr().out.splitlines() if line]
    assert told[:6] == [
        "== unit: pytest",
        "said by pytest",
        "== web: lint: broken",
        "said by broken",
        "== web: types: tsc",
        "said by tsc",
    ]
    assert [line.split()[0] for line in told[7:]] == ["passed", "failed", "passed"]
