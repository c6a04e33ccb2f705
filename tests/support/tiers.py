"""pytest plugin that marks each test with its tier, and selects a shard."""

from __future__ import annotations

from collections.abc import Generator

import pytest

from lab.errors import LabError
from lab.testrun.plan import FILE, Plan, read_plan

TIER = "tier"
"""The name of the property with a test's tier."""


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "quick: runs in ./dev check")
    config.addinivalue_line("markers", "search: a long random test; in ./dev test --search, not in --all")
    config.addinivalue_line("markers", f"core: runs in ./dev test; set from {FILE}")
    config.addinivalue_line("markers", "regular: a slow test that is neither core nor long")


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Generator[None]:
    if not (config.rootpath / FILE).exists():
        return (yield)
    try:
        plan = read_plan(config.rootpath)
        for item in items:
            if item.get_closest_marker("search"):
                item.add_marker("long")
            tier = plan.tier(*_name(item), long=item.get_closest_marker("long") is not None)
            item.user_properties.append((TIER, tier))
            if tier != "long":
                item.add_marker(tier)
        _refuse_unused_patterns(config, plan, items)
        if shard := config.getoption("shard"):
            _select(config, plan, plan.shard(shard).name, items)
    except LabError as error:
        raise pytest.UsageError(str(error)) from error
    # Parametrized fixtures make pytest interleave files, which would start their labs again
    result = yield
    items.sort(key=lambda item: _name(item)[0])
    return result


def _select(config: pytest.Config, plan: Plan, shard: str, items: list[pytest.Item]) -> None:
    others = {item for item in items if _tier(item) == "quick" or plan.owner(*_name(item)) != shard}
    config.hook.pytest_deselected(items=list(others))
    items[:] = [item for item in items if item not in others]


def _refuse_unused_patterns(config: pytest.Config, plan: Plan, items: list[pytest.Item]) -> None:
    """A renamed test must not leave the core tier or its shard unnoticed."""
    if not config.getoption("report") or any("::" in argument for argument in config.args):
        return
    files = {_name(item)[0] for item in items}
    groups = [(plan.core, [item for item in items if _tier(item) == "core"])]
    groups += [(shard.tests, items) for shard in plan.shards.values()]
    for patterns, candidates in groups:
        for pattern in patterns:
            if pattern.file in files and not any(pattern.matches(*_name(item)) for item in candidates):
                raise LabError(f"{FILE}: {pattern.file}::{pattern.test or '*'} selects no test.")


def _name(item: pytest.Item) -> tuple[str, str]:
    file, _, test = item.nodeid.partition("::")
    return file, test


def _tier(item: pytest.Item) -> str:
    return str(dict(item.user_properties)[TIER])
