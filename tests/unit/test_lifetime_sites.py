"""The lifetime test's judge accepts what the guide to a second site allows, and nothing else."""

import json

import pytest

from tests.lifetime.model import Guest, ViolationError, Write, slots_of
from tests.lifetime.view import AWAY, View
from tests.lifetime.world import NODES, World

A, B, C = Write(1, 10), Write(2, 30), Write(3, 40)
OWNER, STANDBY, TAKER = {"role": "owner"}, {"role": "standby"}, {"role": "owner", "epoch": "2", "claim": "1"}


def report(node, ownership, *, runs=False):
    is_owner = ownership["role"] == "owner"
    link = {
        "id": "a",
        "ownership": {"epoch": "1", "claim": "", "request": 0, **ownership},
        "phase": "active" if is_owner else "parked",
        "should_start": False,
        "ha_state": "",
    }
    files = {
        f"nodes/{node}/qemu-server/100.conf": "scsi0: dir:a\nscsi1: dir:b\n"
        + "lock: standby\n" * (not is_owner),
        "sites/guests/100.json": json.dumps(link),
    }
    return {"files": files, "processes": {"100": "running"} if runs else {}, "pids": {}, "tasks": []}


def view(home, away):
    """Each owner runs the guest."""
    reports = {name: report("n1", home, runs=name == "n1" and home["role"] == "owner") for name in NODES}
    return View(reports, away=report(AWAY, away, runs=away["role"] == "owner"))


def disks(first, second):
    return {"scsi0": slots_of(first), "scsi1": slots_of(second)}


def world_after_writes():
    world = World(("dir",), view(OWNER, STANDBY), {"100": Guest([{"scsi0": (), "scsi1": ()}])}, has_site=True)
    for key, write in (("scsi0", A), ("scsi0", B), ("scsi1", C)):
        world.guests["100"].write(key, write)
    return world


def taken_over(takeovers):
    world = world_after_writes()
    before, world.view, world.takeovers = world.view.guests["100"], view(STANDBY, TAKER), takeovers
    world.judge("100", before)
    return world.guests["100"]


def test_standby_may_be_behind_but_never_goes_back():
    guest = world_after_writes().guests["100"]
    assert not guest.see_standby(disks([A], []))
    assert guest.see_standby(disks([A, B], [C]))
    with pytest.raises(ViolationError, match="rule 10"):
        guest.see_standby(disks([A], []))


def test_standby_whose_disks_are_of_two_moments_is_a_violation():
    with pytest.raises(ViolationError, match="rule 10"):
        world_after_writes().guests["100"].see_standby(disks([A], [C]))


def test_only_force_may_lose_writes_which_the_deposed_site_must_keep():
    (guest := taken_over({"100": True})).see_disks(disks([A], []))
    assert guest.unsent == {2, 3}
    with pytest.raises(ViolationError, match="rule 1:"):
        taken_over({"100": False}).see_disks(disks([A, B], []))


def test_move_that_nobody_asked_for_is_a_violation():
    with pytest.raises(ViolationError, match="without being asked"):
        taken_over({})


def test_guest_may_run_at_both_sites_only_after_force_and_until_they_have_contact():
    split = view(OWNER, TAKER)
    assert (split.running_twice(), split.running_twice({"100"})) == ({"100": ["n1", AWAY]}, {})
    assert not [*split.unsettled_sites(lambda _: True, has_contact=False)]
    assert [*split.unsettled_sites(lambda _: True, has_contact=True)]
