"""The numbers by which both sites know a disk, and the slices in which the disks are compared."""

from __future__ import annotations

import itertools

import pytest
from hypothesis import given, strategies as st

from quorate.sites.sending.selection import number_disks
from quorate.sites.sending.verification import PERIOD, SLICE, len_slices, locate, slice_due
from quorate.storage.names import TREE_IMAGE, tree_image_id
from quorate.storage.replicas import clusters

KNOWN = {"1": ["scsi0", "s:a", 10], "2": ["scsi1", "s:b", 20]}


def numbers(selected, sizes, named=()):
    disks = number_disks(KNOWN, selected, {"s:a": 10, "s:b": 20, **sizes}, {*selected.values(), *named})
    return {volid: number if number in KNOWN else "new" for number, (_, volid, _) in disks.items()}


def test_number_follows_a_volume_that_grows_or_changes_its_key():
    assert numbers({"scsi1": "s:a", "scsi0": "s:b"}, {"s:a": 30}) == {"s:a": "1", "s:b": "2"}


def test_disk_that_moves_to_another_storage_keeps_its_number():
    assert numbers({"scsi0": "t:c", "scsi1": "s:b"}, {"t:c": 10}, ["s:a"]) == {"t:c": "1", "s:b": "2"}


def test_number_never_passes_to_a_smaller_disk():
    assert numbers({"scsi0": "t:c", "scsi1": "s:b"}, {"t:c": 9, "s:b": 19}) == {"t:c": "new", "s:b": "new"}


def test_detached_volume_keeps_its_number_until_it_is_deleted():
    assert numbers({"scsi0": "s:a"}, {}, ["s:b"]) == {"s:a": "1", "s:b": "2"}
    assert numbers({"scsi0": "s:a"}, {}) == {"s:a": "1"}


@given(st.lists(st.tuples(st.permutations("abcd"), st.integers(1, 3), st.integers(1, 3)), max_size=6))
def test_each_volume_has_one_number_whose_size_never_falls(changes):
    known = {}
    for order, count, size in changes:
        selected = {f"scsi{index}": volid for index, volid in enumerate(order[:count])}
        sizes = dict.fromkeys(selected.values(), size)
        disks = number_disks(known, selected, sizes, order[:3])
        assert len({volid for _, volid, _ in disks.values()}) == len(disks)
        assert all([key, volid, size] in disks.values() for key, volid in selected.items())
        assert all(disks[number][2] >= known[number][2] for number in disks.keys() & known.keys())
        assert number_disks(disks, selected, sizes, order[:3]) == disks
        known = disks


@pytest.mark.parametrize("link", ["0" * 32, "f" * 32])
@pytest.mark.parametrize("sizes", [{"a": 1}, {"a": SLICE, "b": SLICE + 1, "c": 5 * SLICE - 4096}])
def test_one_period_compares_each_cluster_once(sizes, link):
    first, last = (slice_due(sizes, 1_800_000_000 + offset, link) for offset in (0, PERIOD))
    assert last - first == len_slices(sizes)
    slices = sorted(locate(sizes, number) for number in range(first, last))
    assert all(0 < clusters.total(ranges) <= SLICE for _, ranges in slices)
    covered = {
        v: clusters.union(*(r for _, r in group)) for v, group in itertools.groupby(slices, lambda s: s[0])
    }
    assert covered == {volid: clusters.whole(size) for volid, size in sizes.items()}


def test_guests_are_not_all_compared_at_the_same_time():
    links = (f"{number * PERIOD // 4:08x}" for number in range(4))
    days = range(0, PERIOD + 86_400, 86_400)
    assert len({tuple(slice_due({"a": 1}, now, link) for now in days) for link in links}) == 4


@pytest.mark.parametrize(
    ("volid", "image"),
    [
        ("zfs:subvol-200-disk-0", "zfs:vm-200-site-disk-0"),
        ("zfs:basevol-100-disk-0/subvol-200-disk-1", "zfs:vm-200-site-disk-1"),
        ("tree:200/subvol-200-disk-0.subvol", "tree:200/vm-200-site-disk-0.raw"),
        ("zfs:vm-200-disk-0", None),
        ("tree:200/vm-200-disk-0.raw", None),
        ("tree:200/subvol-200-disk-0.raw", None),
    ],
)
def test_only_a_directory_tree_is_sent_through_an_image(volid, image):
    assert tree_image_id(volid) == (image or volid)
    assert bool(TREE_IMAGE.search(tree_image_id(volid))) == bool(image)
