"""The policy of automatic ballooning, and which VMs take part."""

from __future__ import annotations

import pytest
from hypothesis import given, strategies as st

from quorate.guests.qemu.run.balloon import MIB, TOLERANCE, BalloonRange, plan_targets
from quorate.node.usage import Space
from quorate.statd.ballooning import parse_range, spare_memory


def limits(minimum, maximum, shares=1000):
    return BalloonRange(minimum=minimum * MIB, maximum=maximum * MIB, shares=shares)


def settle(budget, ranges, sizes):
    """Run rounds on a node that has ``budget`` MiB for guests that follow their targets; sizes in MiB."""
    sizes = {vmid: size * MIB for vmid, size in sizes.items()}
    for _ in range(100):
        sizes = plan_targets(budget * MIB - sum(sizes.values()), ranges, sizes)
    return {vmid: round(size / MIB) for vmid, size in sizes.items()}


def test_vm_on_an_empty_node_grows_in_steps_to_its_maximum():
    ranges = {100: limits(160, 512)}
    assert plan_targets(8192 * MIB, ranges, {100: 160 * MIB}) == {100: 260 * MIB}
    assert settle(8192, ranges, {100: 160}) == {100: 512}


def test_vms_on_a_full_node_shrink_to_their_minimum():
    assert settle(100, {1: limits(160, 512), 2: limits(256, 512)}, {1: 512, 2: 512}) == {1: 160, 2: 256}


@pytest.mark.parametrize("start", [1000, 5000])
def test_memory_above_the_minimum_is_divided_by_shares(start):
    ranges = {1: limits(1000, 5000, shares=3000), 2: limits(1000, 5000, shares=1000)}
    sizes = settle(6000, ranges, {1: start, 2: start})
    assert sizes == pytest.approx({1: 4000, 2: 2000}, abs=TOLERANCE / MIB)


def test_vm_without_a_driver_does_not_keep_others_from_shrinking():
    ranges = {1: limits(1000, 9000), 2: limits(1000, 2000)}
    assert plan_targets(-500 * MIB, ranges, {1: 9000 * MIB, 2: 1500 * MIB})[2] == 1400 * MIB


@given(
    st.integers(-(1 << 36), 1 << 36),
    st.lists(st.tuples(*[st.integers(1, 65536)] * 3, st.integers(1, 50000)), max_size=6),
)
def test_targets_stay_in_range_and_never_move_against_the_node(spare, vms):
    ranges, sizes = {}, {}
    for vmid, (*numbers, shares) in enumerate(vms):
        minimum, size, maximum = sorted(numbers)
        ranges[vmid], sizes[vmid] = limits(minimum, maximum, shares), size * MIB
    targets = plan_targets(spare, ranges, sizes)
    for vmid, target in targets.items():
        assert ranges[vmid].minimum <= target <= ranges[vmid].maximum
        assert (target - sizes[vmid]) * spare >= 0
    assert sum(targets.values()) - sum(sizes.values()) <= max(spare, 0)


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ("balloon: 160", limits(160, 512)),
        ("balloon: 160\nshares: 50", limits(160, 512, 50)),
        ("balloon: 160\nshares: 0", None),
        ("balloon: 160\nlock: migrate", None),
        ("balloon: 0", None),
        ("balloon: 512", None),
        ("balloon: lots", None),
        ("\n[PENDING]\nballoon: 160", None),
    ],
)
def test_only_unlocked_vms_with_a_minimum_take_part(lines, expected):
    assert parse_range(100, f"memory: 512\n{lines}\n") == expected


@pytest.mark.parametrize(("config", "spare"), [("", 300), ("ballooning-target: 40\n", -100)])
def test_spare_memory_follows_the_nodes_target(config, spare):
    assert spare_memory(Space(total=1000, used=500), config) == spare
