"""Thousands of small clusters with seeded faults: none diverges, none loses what it promised, all recover."""

from __future__ import annotations

import pytest

from tests.simulation.checker import Checker, Violation
from tests.simulation.world import World
from tests.support.seeds import seed_of_run

SEEDS = 2000
CHUNK = 50
MANY_SEEDS = 8000
MANY_CHUNK = 250
FIRST_OF_MANY = seed_of_run(SEEDS)
LARGE = [
    *((32, first, 5) for first in range(0, 20, 5)),
    *((64, first, 2) for first in range(0, 10, 2)),
    *((128, first, 1) for first in range(5)),
]
"""Nodes, first seed, how many of them: each in less than a minute."""
REPLAY = ".venv/bin/python -m tests.simulation.run --trace --seed"


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """All seeds with the compiled modules; a fifth of them also in Python, as a part of ./dev check."""
    if metafunc.function is test_seeds:
        seeds = SEEDS if metafunc.config.getoption("compiled") else SEEDS // 5
        metafunc.parametrize("first", range(0, seeds, CHUNK))


def test_seeds(first: int) -> None:
    applied = 0
    for seed in range(first, first + CHUNK):
        world = World(seed)
        try:
            world.run()
        except Violation as violation:
            pytest.fail(f"{violation}\nreplay: {REPLAY} {seed}")
        applied += len(world.checker.acknowledged)
    assert applied > CHUNK, "the clusters did next to nothing"


@pytest.mark.parametrize("seed", [9120, 932099])
def test_seeds_that_failed(seed: int) -> None:
    """Two processes of a node got the same lock: one of them had asked in the group that was lost.

    With the second seed all disks lose a lock, and the checker took the next one for the same.
    """
    World(seed).run()


def test_a_seed_gives_the_same_run_every_time() -> None:
    runs = []
    for _ in range(2):
        world = World(11, trace=True)
        world.run()
        runs.append(world.trace)
    assert runs[0] == runs[1]


@pytest.mark.search
@pytest.mark.parametrize("first", range(FIRST_OF_MANY, FIRST_OF_MANY + MANY_SEEDS, MANY_CHUNK))
def test_many_more_seeds(first: int) -> None:
    for seed in range(first, first + MANY_CHUNK):
        try:
            World(seed).run()
        except Violation as violation:
            pytest.fail(f"{violation}\nreplay: {REPLAY} {seed}")


@pytest.mark.long
@pytest.mark.parametrize(("size", "first", "count"), LARGE)
def test_large_clusters(size: int, first: int, count: int) -> None:
    for seed in range(first, first + count):
        world = World(seed, size=size)
        try:
            world.run()
        except Violation as violation:
            pytest.fail(f"{violation}\nreplay: {REPLAY} {seed} --size {size}")


def test_checker_notices_a_lock_that_is_granted_twice(monkeypatch) -> None:
    granted = Checker.lock_granted

    def twice(checker, node, token, path):
        granted(checker, node, token, path)
        granted(checker, node, object(), path)

    monkeypatch.setattr(Checker, "lock_granted", twice)
    with pytest.raises(Violation, match="both granted"):
        World(932099).run()
