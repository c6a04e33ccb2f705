"""Runs to a second site with a fault at every step, and a sender that requests anything."""

from __future__ import annotations

import itertools
import random
from contextlib import suppress

import pytest

from quorate.config.sites.records import JOB
from quorate.guests.replication.bitmaps import sender
from quorate.guests.replication.bitmaps.receiver import Receiver
from quorate.sites.errors import SiteError
from quorate.sites.sending import blocks, verification
from quorate.sites.standby.requests import Requests
from quorate.storage.names import StorageError
from quorate.storage.replicas import clusters
from tests.simulation.replica_world import CLUSTER, FAULTS, Cached, Process, Source, Violation, require
from tests.simulation.site_run_world import BLOCK, World, shrink
from tests.support.seeds import seed_of_run

SEED = seed_of_run(1)
STATE = f"{JOB}.{'f' * 32}"


@pytest.fixture(autouse=True)
def small_clusters(monkeypatch):
    shrink(monkeypatch)


def running(world):
    world.owner.start()
    world.replicate()
    for volid in world.disks * 3:
        world.owner.write(volid)


def crashed(world):
    running(world)
    world.owner.cut_power()
    world.owner.start()


def changed_disks(world):
    running(world)
    world.grow_disk()
    world.add_disk()


def taken_over(world):
    """Return the disks of the former owner, which has writes that were never sent."""
    running(world)
    world.owner.stop()
    lost = world.owner.content(world.disks)
    world.fail_over()
    return lost


SCENARIOS = {
    "first copy": lambda world: world.owner.start(),
    "increment": running,
    "comparison": crashed,
    "disks added and grown": changed_disks,
    "failback": taken_over,
}


def explore(scenario, fault, *, stride=1, dropped=None, seed=SEED):
    """Strike at each step in turn; return the number of steps."""
    for step in itertools.count(seed % stride, stride):
        world = World(seed * 1000 + step, dropped)
        lost, standby = SCENARIOS[scenario](world) or {}, world.target
        sent = next(iter(world.states.values()), {})
        world.arm(fault, step)
        world.attempt(world.replicate)
        has_struck = world.disarm()
        if step // stride % 2:
            for node in world.nodes:
                node.cut_power()
        world.check()
        require(world.replicate() is not None, "the next run failed")
        world.check()
        for volid, content in lost.items():
            is_kept = (volid, content) in standby.snapshots or tuple(standby.volumes[volid].now) == content
            require(is_kept or content == sent[volid], f"the lost writes of {volid} were overwritten")
        if not has_struck:
            return step
    raise AssertionError


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_standby_is_one_state_after_a_fault_at_any_step(scenario):
    faults = FAULTS if scenario in ("increment", "comparison") else FAULTS[:-1]  # a takeover needs all disks
    stride = 3 if scenario == "increment" else 11
    assert min(explore(scenario, fault, stride=stride) for fault in faults) >= 8


@pytest.mark.search
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_standby_is_one_state_after_a_fault_at_every_single_step(scenario):
    assert max(explore(scenario, fault) for fault in FAULTS[: -1 if scenario == "failback" else None]) >= 8


@pytest.mark.parametrize("dropped", ["journal", "record", "volume"])
def test_control_without_a_flush_fails(dropped):
    with pytest.raises(Violation):
        [explore("increment", "power target", stride=3, dropped=dropped, seed=seed) for seed in range(1, 20)]


@pytest.mark.parametrize(
    ("owner", "name", "scenario"),
    [(blocks.BlockTarget, "_request", "increment"), (Receiver, "_keep_lost_data", "failback")],
)
def test_mutant_without_a_step_fails(owner, name, scenario, monkeypatch):
    monkeypatch.setattr(owner, name, lambda *_: None)
    with pytest.raises(Violation):
        explore(scenario, "kill source", stride=11, seed=1)


def test_run_sends_only_the_blocks_that_differ():
    world = World(1)
    world.owner.start()
    world.owner.is_guest_running = False
    world.replicate()
    content = world.owner.volumes[volid := world.disks[0]].now
    content[3] = content[3][:-1] + bytes([content[3][-1] ^ 1])
    for bitmap in world.owner.bitmaps[volid].values():
        bitmap.update((2, 3, 4))
    world.replicate()
    world.check()
    assert world.written == BLOCK


def test_only_the_first_run_trusts_that_a_volume_is_empty():
    world = World(1)
    world.replicate()
    volid, sizes = world.disks[0], Source(Process(world.owner)).sizes()
    receiver = Receiver(Process(world.target).store, check_sender=lambda: None, log=len, empty=[volid])
    for has_data in (False, True):
        receiver.prepare(sender.Offer(state=STATE, sizes=sizes))
        assert bool(receiver.data(volid)) == has_data


def test_verification_finds_a_difference_that_no_bitmap_has():
    world = World(1)
    world.replicate()
    volid = world.disks[0]
    world.target.volumes[volid].now[5] = b"bit rot!"
    source, (_, site) = Source(Process(world.owner)), world.connect()
    theirs = site.prepare(sender.Offer(state=STATE, sizes=source.sizes()))[volid]
    with source.cut(STATE) as views:
        assert verification.verify(views[volid], site, theirs, volid, clusters.whole(5 * CLUSTER))[1] == 0
        view, found = verification.verify(views[volid], site, theirs, volid, clusters.whole(8 * CLUSTER))
        assert found == CLUSTER
        assert sender.choose_base(view.changes(), theirs)[1] == ((5 * CLUSTER, 6 * CLUSTER),)


def test_no_request_touches_another_volume_or_changes_a_standby_before_the_commit():
    accepted = 0
    for seed in range(SEED, SEED + 60):
        world, choose = World(seed), random.Random(seed).choice
        world.replicate()
        other = world.disks.pop()  # a replica that the run does not name
        world.target.volumes["local:vm-101-disk-0"] = Cached([b"foreign!"], [b"foreign!"])
        before = world.target.content(world.target.volumes)
        connection = world.connect()[1]._connection
        connection.send({"request": "run", "state": STATE})
        numbers = (0, 0, BLOCK, CLUSTER, CLUSTER, 1, -CLUSTER, 8 * CLUSTER, 1 << 70, None, "0", 0.0, True)
        journaled = 0
        for _ in range(60):
            fields = {
                "request": choose(("write", "write", "zero", "data", "blocks", "checksums", "remove", [])),
                "disk": choose(("0", "0", "0", "0", "1", other, 0, [])),
                "offset": choose(numbers),
                "length": choose(numbers),
                "clusters": choose(([0, 1], [0, 8], [7, 1 << 70], [1], [-1, 1], [0, 1] * 7, None, [0.5, 1])),
            }
            payload = b"x" * choose((0, 1, BLOCK, CLUSTER, 5 * CLUSTER, 9 * CLUSTER))
            with suppress(SiteError, StorageError), connection.parsing():
                connection.send(fields, payload)
                journaled += len(payload) * (fields["request"] == "write")
        assert journaled <= 8 * CLUSTER
        assert world.target.content(before) == before
        connection.send({"request": "commit", "bases": {"0": None, "1": None}, "others": {"1-0.a": []}})
        after = world.target.content(world.target.volumes)
        accepted += after != before
        assert {**after, world.disks[0]: ()} == {**before, world.disks[0]: ()}
        assert len(after[world.disks[0]]) == 8
        with Process(world.target).store.locked() as record:
            assert record.volumes[world.disks[0]].states == {STATE: ()}
    assert accepted > 10


@pytest.mark.parametrize("request_name", ["checksums", "blocks"])
def test_comparison_above_its_limit_is_refused(request_name):
    requests = Requests(World(1).connect()[0], {"0": "local:vm-100-disk-0"}, {"0": 8 * CLUSTER})
    with pytest.raises(ValueError, match="at most"):
        requests.handle({"request": request_name, "disk": "0", "clusters": [0, 4]}, b"")
