"""The project's own tests/shards.toml: no test is forgotten, and the core tier is small but complete."""

import re

from lab.nodes.backends import BACKENDS
from lab.roots.releases import RELEASES
from lab.testrun import times
from lab.testrun.plan import ROOT, SLOW, read_plan

PLAN = read_plan()
GUARANTEES = dict(re.findall(r"(?ms)^## (G\d+) (.*?)(?=^## )", (ROOT / "docs/guarantees.md").read_text()))


def sources(pattern):
    return {str(path.relative_to(ROOT)): path.read_text() for path in (ROOT / "tests").rglob(pattern)}


def core_tests():
    """List the test functions that ran in the recorded core run, and that the plan still selects."""
    return [
        (file, test)
        for file, tests in times.recorded()["core"].items()
        for test in tests
        if any(selects(pattern, file, test) for pattern in PLAN.core)
    ]


def selects(pattern, file, function):
    _, bracket, parameters = pattern.test.partition("[")
    return pattern.matches(file, function + bracket + parameters)


def test_every_slow_or_long_file_runs_in_its_one_shard():
    files = {name: PLAN.files_of(shard) for name, shard in PLAN.shards.items()}
    for file, text in sources("test_*.py").items():
        code = re.sub(r'(?s)""".*?"""', "", text)
        if file.startswith(SLOW) or re.search(r"mark\.long\b", code):
            assert file in files[PLAN.owner(file)]


def test_plan_names_only_what_exists():
    patterns = [*PLAN.core, *PLAN.always]
    for shard in PLAN.shards.values():
        patterns += shard.tests
        assert PLAN.files_of(shard), shard.name
        assert [path for path in shard.covers if not (ROOT / path).exists()] == []
        assert shard.kernel in BACKENDS
        assert set(shard.also_on) <= set(RELEASES)
    assert [pattern for pattern in patterns if not pattern.files(ROOT)] == []


def test_core_tier_is_recorded_and_within_its_limit():
    tests = core_tests()
    unrecorded = [pattern for pattern in PLAN.core if not any(selects(pattern, *test) for test in tests)]
    assert unrecorded == [], "run ./dev test, then ./dev test --record-times"
    assert sum(times.seconds_per_file("core").values()) <= times.CORE_SECONDS


def test_files_that_ci_always_runs_are_recorded():
    """Without a record, a slow machine interrupts them as if they hung."""
    assert set(PLAN.files(PLAN.always)) - set(times.seconds_per_file("regular")) == set()


def test_every_guarantee_cites_a_core_test():
    core = {name for test in core_tests() for name in test}
    assert len(GUARANTEES) >= 23
    assert [name for name, text in GUARANTEES.items() if not core & set(re.findall("`([^`]+)`", text))] == []


def test_no_module_imports_a_test_module():
    pattern = re.compile(r"^(from|import) tests\b.*\btest_\w+", re.MULTILINE)
    assert [file for file, text in sources("*.py").items() if pattern.search(text)] == []
