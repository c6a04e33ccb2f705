"""Short runs of the lifetime test (docs/guide/lifetime.md). A shard gives them new seeds."""

import pytest

from tests.lifetime.run import ARTIFACTS, random_steps, run, summarize
from tests.support.seeds import seed_of_run

STEPS = 30
"""A number instead of a time, so that a seed does the same on a busy machine."""


def violations(kernel, seed):
    directory = ARTIFACTS / f"test-{kernel}-{seed}"
    print(f"./dev lifetime --kernel {kernel} --seed {seed}")
    player = run(lambda player: random_steps(player, seed, count=STEPS), directory, kernel)
    summarize(player, directory)
    assert player.succeeded["write"]
    assert player.succeeded["(disks read)"]
    return [(vmid, text) for vmid, text, _ in player.findings]


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("number", [1, 2, 3])
def test_random_admin_breaks_no_rule(number):
    assert violations("shared", seed_of_run(0) + number) == []


@pytest.mark.long
@pytest.mark.timeout(4 * 3600)
@pytest.mark.parametrize("kernel", ["uml"])
def test_random_admin_breaks_no_rule_on_block_storage(kernel):
    assert violations(kernel, seed_of_run(1)) == []
