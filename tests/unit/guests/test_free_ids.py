"""Numbers for new guests: the lowest free one, and nobody gets it twice."""

import json
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from quorate.base.clock import Clock
from quorate.base.settings import Settings
from quorate.cfs.client import Cfs
from quorate.guests.core import free_ids
from quorate.guests.core.free_ids import RESERVED_SECONDS, free_id, reserve_id


@pytest.fixture
def cfs(tmp_path):
    (tmp_path / "etc/pve/priv/lock").mkdir(parents=True)
    found = Cfs(Settings(root=tmp_path))
    guests(found)
    return found


def guests(cfs, *numbers):
    ids = {str(number): {"node": "n1", "type": "qemu"} for number in numbers}
    (cfs.root / ".vmlist").write_text(json.dumps({"version": 1, "ids": ids}))


@pytest.mark.parametrize(
    ("used", "lower", "upper", "found"),
    [
        ([], 100, 1000000, 100),
        ([100, 101, 103], 100, 1000000, 102),
        ([], 200, 1000000, 200),
        ([200], 200, 202, 201),
        ([200, 201], 200, 202, None),
    ],
)
def test_the_lowest_of_the_range(cfs, used, lower, upper, found):
    guests(cfs, *used)
    assert free_id(cfs, lower, upper) == found
    assert reserve_id(cfs, lower, upper) == found


def test_nobody_gets_a_number_twice(cfs):
    guests(cfs, *range(110, 120))
    with ThreadPoolExecutor(8) as clients:
        found = list(clients.map(lambda _: reserve_id(cfs, 100, 1000), range(200)))
    assert sorted(found) == [*range(100, 110), *range(120, 310)]
    assert reserve_id(cfs, 100, 310) is None


def test_a_guest_made_meanwhile_keeps_its_number(cfs, monkeypatch):
    """By another node, after the list was read and before the reservation."""
    make = Path.mkdir

    def slowly(path, *words, **options):
        if path.name == "vmid-100":
            guests(cfs, 100)
        make(path, *words, **options)

    monkeypatch.setattr(Path, "mkdir", slowly)
    assert reserve_id(cfs, 100, 1000) == 101


def test_reservations_end(cfs, monkeypatch):
    """By themselves, or once the guest is there. The file system drops an expired lock when it is asked."""
    asked = []

    def drop(path, times):
        assert times == (0, 0)
        asked.append(path.name)
        path.rmdir()

    monkeypatch.setattr(os, "utime", drop)
    assert [reserve_id(cfs, 100, 1000) for _ in range(3)] == [100, 101, 102]
    guests(cfs, 101)
    assert reserve_id(cfs, 100, 1000) == 103
    guests(cfs)
    assert reserve_id(cfs, 100, 1000) == 101
    later = Clock(now=lambda: Clock().now() + RESERVED_SECONDS + 1)
    assert asked == []
    assert reserve_id(cfs, 100, 1000, later) == 100
    assert asked == ["vmid-100", "vmid-101", "vmid-102", "vmid-103"]


def test_others_locks_and_too_many_reservations(cfs, monkeypatch):
    (cfs.root / "priv/lock/file-user_cfg").mkdir()
    (cfs.root / "priv/lock/vmid-x").mkdir()
    monkeypatch.setattr(free_ids, "MAX_RESERVED", 2)
    assert [reserve_id(cfs, 100, 1000) for _ in range(4)] == [100, 101, 100, 100]
