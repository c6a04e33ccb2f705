"""The file system keeps its invariants with the short waits of fast failover."""

from __future__ import annotations

import pytest

from tests.simulation.node import SimulatedMachine
from tests.simulation.world import World
from tests.support.seeds import seed_of_run

SEEDS = 20
FIRST_OF_MANY = seed_of_run(SEEDS)


class FastMachine(SimulatedMachine):
    def __init__(self, *arguments, **options) -> None:
        super().__init__(*arguments, **options)
        self.member.deadlines.fast = True


@pytest.mark.parametrize("seed", range(SEEDS))
def test_short_waits_keep_the_invariants(seed: int) -> None:
    World(seed, FastMachine, size=2 + seed % 3).run()


@pytest.mark.search
@pytest.mark.parametrize("first", range(FIRST_OF_MANY, FIRST_OF_MANY + 1000, 100))
def test_short_waits_with_many_more_seeds(first: int) -> None:
    for seed in range(first, first + 100):
        World(seed, FastMachine, size=2 + seed % 3).run()
