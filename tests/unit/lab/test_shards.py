"""Running, resuming and recording shards, with real pytest processes in a small repository."""

import json
import subprocess

import pytest

from lab.errors import LabError
from lab.roots.releases import own_suite
from lab.testrun import pool, shards, times
from lab.testrun.plan import ROOT, read_plan
from lab.testrun.pool import SEED

PLAN = """
core = ["lab/test_a.py::test_core"]
always = ["lab/test_a.py"]
[areas]
all = []
product = ["src"]
[shard.one]
tests = ["lab/test_*.py"]
covers = ["product"]
[shard.two]
tests = ["lab/test_a.py::test_case[x*"]
covers = []
"""
HEADER = f"""
import os, pytest
if False:
    from tests.lab import helper
@pytest.fixture(autouse=True)
def log(request):
    with open("artifacts/ran", "a") as file:
        print(request.node.name, os.environ["{SEED}"], file=file)
"""
A = """
def test_core(): pass
def test_regular(): pass
@pytest.mark.long
@pytest.mark.parametrize("case", "xy")
def test_case(case): pass
"""


class Repository:
    def __init__(self, root):
        self.root = root
        subprocess.run(["git", "init", "-q"], cwd=root, check=True)

    def write(self, files):
        for name, text in files.items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text(text)

    def commit(self, files):
        self.write(files)
        script = "git add -A && git -c user.name=t -c user.email=t@example.org commit -qm change"
        subprocess.run(["sh", "-c", script], cwd=self.root, check=True)

    def result(self, name="one"):
        return shards.results_of(read_plan(self.root), [name])[0]

    def run(self, name="one"):
        return shards.run_shards(read_plan(self.root), [self.result(name)], workers=2)

    def ran(self):
        """Return the seed of each test that has run since the last call."""
        lines = (self.root / "artifacts/ran").read_text().splitlines()
        self.write({"artifacts/ran": ""})
        return dict(line.split() for line in lines)

    def pass_files(self, name="one", seconds=60):
        result = self.result(name)
        for file in result.files:
            result.add(file, passed=True, seconds=seconds, seed=1)
        return result


@pytest.fixture
def repo(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.delenv(SEED, raising=False)
    repository = Repository(tmp_path)
    repository.commit(
        {
            ".gitignore": "artifacts\n__pycache__\n.hypothesis\n",
            "pytest.ini": "[pytest]\naddopts = -p tests.conftest\nmarkers = long\n",
            "src/product.py": "",
            "tests/shards.toml": PLAN,
            "tests/lab/helper.py": "",
            "tests/lab/test_a.py": HEADER + A,
            "tests/lab/test_b.py": HEADER + "def test_b(): pytest.skip('no tool')\n",
        }
    )
    return repository


def test_failed_shard_resumes_with_its_seed_and_is_recorded_only_when_complete(repo):
    assert repo.run() == 1
    first = repo.ran()
    assert set(first) == {"test_regular", "test_case[y]", "test_b"}
    assert int(first["test_b"]) > 0
    assert repo.result().state() == "never passed"
    repo.write({"tests/lab/test_b.py": HEADER + "def test_b(): pass\n"})
    assert repo.run() == 0
    assert repo.ran() == {"test_b": first["test_b"]}
    assert repo.result().state() == "never passed"  # the fix is not committed
    repo.commit({})
    assert repo.run() == 0
    assert repo.ran() == {}
    assert repo.result().state() == "current"
    assert repo.run("two") == 0  # the uncommitted record of the first is no change
    assert set(repo.ran()) == {"test_case[x]"}
    assert repo.result("two").state() == "current"


@pytest.mark.parametrize(
    "text",
    [A.replace('"xy"', '"yz"'), "", "import os\nos._exit(0)\n"],
    ids=["pattern selects nothing", "no tests", "exit without a report"],
)
def test_file_that_runs_nothing_does_not_pass(repo, text):
    repo.commit({"tests/lab/test_a.py": HEADER + text})
    assert repo.run("two") == 1


@pytest.mark.parametrize(
    ("file", "text", "state"),
    [
        ("src/product.py", "#", "stale"),
        ("src/new.py", "#", "stale"),
        ("tests/lab/helper.py", "#", "stale"),
        ("tests/lab/test_c.py", "#", "stale"),
        ("tests/shards.toml", PLAN.replace("[x*", "[y*"), "stale"),
        ("src-notes.md", "#", "current"),
    ],
    ids=["source", "new source", "helper", "new test", "other selection", "unrelated"],
)
def test_pass_is_stale_after_a_change_of_what_it_covers(repo, file, text, state):
    assert repo.pass_files().finish() is None
    repo.write({file: text})
    assert repo.result().state() == state
    repo.commit({})
    assert repo.result().state() == state


def test_pass_does_not_count_if_the_code_changed_meanwhile(repo):
    result = repo.result()
    repo.commit({"src/product.py": "#"})
    result.add("tests/lab/test_a.py", passed=True, seconds=1, seed=1)
    assert result.remaining() == result.files


def test_status_shows_a_later_failure_and_a_pass_that_needed_two_tries(repo, capsys):
    repo.pass_files().finish()
    repo.result().add("tests/lab/test_b.py", passed=False, seconds=1, seed=1)
    assert repo.result().state() == "failing"
    repo.pass_files(seconds=1500).finish()
    shards.print_status([repo.result()])
    assert "25.0  over its limit of 20  flaky" in capsys.readouterr().out


def test_pass_on_one_release_does_not_count_for_the_other(repo):
    repo.pass_files().finish()
    other = "trixie" if own_suite() == "bookworm" else "bookworm"
    assert shards.results_of(read_plan(repo.root), ["one"], other)[0].state() == "never passed"


@pytest.mark.parametrize(("minutes", "names"), [(30, ["two", "one"]), (20, ["two"]), (5, ["one"])])
def test_oldest_shards_that_fit_are_chosen(repo, minutes, names):
    repo.pass_files().finish()
    repo.commit({"src/product.py": "#"})
    chosen = shards.oldest_that_fit(shards.results_of(read_plan(repo.root)), minutes)
    assert [result.shard.name for result in chosen] == names


def test_regular_tier_without_time_runs_the_required_files_and_names_the_rest(repo, capsys):
    assert shards.run_regular(read_plan(repo.root), 0, workers=2) == 0
    assert repo.ran() == {"test_regular": "0"}
    assert "NOT RUN, for lack of time: tests/lab/test_b.py" in capsys.readouterr().out


def test_required_tests_of_one_file_run_side_by_side(repo):
    meeting = """
import glob, time
@pytest.mark.parametrize("number", [1, 2])
def test_meets(number):
    os.mkdir(f"artifacts/arrived-{number}")
    deadline = time.monotonic() + 60
    while len(glob.glob("artifacts/arrived-*")) < 2:
        assert time.monotonic() < deadline
        time.sleep(0.1)
"""
    repo.commit({"tests/lab/test_a.py": HEADER + A + meeting})
    assert shards.run_regular(read_plan(repo.root), 0, workers=2) == 0
    assert set(repo.ran()) == {"test_regular", "test_meets[1]", "test_meets[2]"}


def test_regular_tier_interrupts_a_file_that_hangs_and_fails(repo, monkeypatch, capsys):
    repo.commit({"tests/lab/test_a.py": HEADER + A + "import time\ndef test_hangs(): time.sleep(100)\n"})
    monkeypatch.setattr(times, "UNRECORDED_SECONDS", 0)
    monkeypatch.setattr(pool, "OVERRUN_SECONDS", 2)
    assert shards.run_regular(read_plan(repo.root), 0, workers=2) == 1
    assert "INTERRUPTED, far past the time limit: tests/lab/test_a.py" in capsys.readouterr().out


def test_file_in_no_shard_or_in_two_is_refused(repo):
    repo.write({"tests/shards.toml": PLAN.replace("lab/test_a.py::test_case[x*", "lab/*.py")})
    with pytest.raises(LabError, match="the shards one and two"):
        read_plan(repo.root).owner("tests/lab/test_b.py")
    with pytest.raises(LabError, match="no shard"):
        read_plan(repo.root).owner("tests/real/test_b.py")


def test_times_are_merged_from_the_last_runs_without_removed_tests(repo, monkeypatch):
    for name, path in {"ROOT": ".", "RECORD": "durations.json", "REPORTS": "reports"}.items():
        monkeypatch.setattr(times, name, repo.root / path)
    with pytest.raises(LabError, match=r"Run \./dev test first"):
        times.refresh_record()
    old = {"regular": {"tests/lab/test_a.py": {"test_gone": 1}, "tests/lab/test_b.py": {"test_b": 2}}}
    new = {"tests": {"regular": {"tests/lab/test_a.py": {"test_regular": 3}}}}
    repo.write({"durations.json": json.dumps(old), "reports/a.json": json.dumps(new)})
    times.refresh_record()
    assert times.seconds_per_file("regular") == {"tests/lab/test_a.py": 3, "tests/lab/test_b.py": 2}
