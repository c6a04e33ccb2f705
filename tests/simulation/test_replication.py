"""Replication by dirty bitmaps with a fault at every step, and controls that leave a flush out."""

from __future__ import annotations

import itertools
from contextlib import suppress

import pytest

from tests.simulation.replica_world import FAULTS, FLUSHES, Killed, Violation, World, require, shrink
from tests.support.seeds import FRESH, seed_of_run

SEED = seed_of_run(1)
WALKS = 3000 if FRESH else 25


@pytest.fixture(autouse=True)
def small_clusters(monkeypatch):
    shrink(monkeypatch)


def running(world):
    world.owner.start()
    world.replicate()
    for volid in world.disks * 3:
        world.owner.write(volid)


def stopped(world):
    running(world)
    world.owner.stop()


def crashed(world):
    running(world)
    world.owner.cut_power()
    world.owner.start()


def changed_disks(world):
    running(world)
    world.grow_disk()
    world.add_disk()
    world.disks.pop(0)


def failed_over(world):
    running(world)
    world.owner.cut_power()
    world.fail_over()


def interrupted_apply(world):
    """Leave a committed journal that is partly applied."""
    running(world)
    step, volumes = world.step, world.target.content(world.disks)

    def kill_once_written():
        if world.target.content(world.disks) != volumes:
            world.step = step
            world.target.kill_processes()

    world.step = kill_once_written
    assert world.replicate() is None


SCENARIOS = {
    "first copy": (lambda world: world.owner.start(), World.replicate),
    "increment": (running, World.replicate),
    "stopped guest": (stopped, World.replicate),
    "comparison": (crashed, World.replicate),
    "disks added, removed and grown": (changed_disks, World.replicate),
    "returned node": (failed_over, World.replicate),
    "recovery": (interrupted_apply, World.replicate),
    "stop": (running, lambda world: world.owner.stop()),
    "start": (stopped, lambda world: world.owner.start()),
    "rollback": (stopped, lambda world: world.owner.rewrite()),
}


def explore(scenario, fault, dropped=None, seed=SEED, stride=1):
    """Strike at each step in turn, then perhaps write and cut all power; return the number of steps."""
    prepare, operation = SCENARIOS[scenario]
    for step in itertools.count(seed % stride, stride):
        for is_followed_by_power_cut in (False, True):
            world = World(seed * 1000 + step, dropped)
            prepare(world)
            world.arm(fault, step)
            world.attempt(lambda world=world: operation(world))
            has_struck = world.disarm()
            if is_followed_by_power_cut:
                if world.owner.bitmaps is None and fault == "kill source":
                    world.owner.rewrite()
                for node in world.nodes:
                    node.cut_power()
            world.check()
            result = world.replicate()
            require(result is not None, "the next run failed")
            world.check()
            spares_bitmaps = fault in ("kill source", "kill target", "power target")
            if scenario in ("increment", "recovery") and spares_bitmaps and not is_followed_by_power_cut:
                require(not result.compared, "the next run was not incremental")
        if not has_struck:
            break
    return step


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_bitmap_replica_is_one_state_after_a_fault_at_any_step(scenario):
    stride = 1 if FRESH or scenario in ("increment", "stop", "start", "rollback") else 7
    faults = FAULTS if SCENARIOS[scenario][1] is World.replicate else ("kill source", "power source")
    assert max(explore(scenario, fault, stride=stride) for fault in faults) >= 8


@pytest.mark.parametrize("dropped", FLUSHES)
def test_control_without_a_flush_fails(dropped):
    is_on_source = dropped == "name of a killed process"
    scenario, fault = ("rollback", "kill source") if is_on_source else ("increment", "power target")
    with pytest.raises(Violation):
        [explore(scenario, fault, dropped, seed) for seed in range(1, 20)]


def test_random_lives_on_three_nodes_keep_every_replica_whole():
    for seed in range(SEED, SEED + WALKS):
        world = World(seed, nodes="abc")
        for _ in range(25):
            choose, owner = world.random, world.owner
            world.target = choose.choice([*world.jobs])
            power = owner.start if owner.bitmaps is None else owner.stop
            rare = (world.grow_disk, owner.kill_qemu, owner.rewrite if owner.bitmaps is None else power)
            operation = choose.choice([*[world.replicate] * 6, power, power, *rare])
            if choose.random() < 0.5:
                faults = FAULTS if operation == world.replicate else FAULTS[:-1]
                world.arm(choose.choice(faults), choose.randrange(100))
            world.attempt(operation)
            world.disarm()
            if choose.random() < 0.5:  # else the next operation has to recover
                try:
                    world.check()
                except Violation as err:
                    pytest.fail(f"seed {seed}: {err}")


def test_confirmed_replica_equals_the_guest():
    answers = []
    for seed in range(SEED, SEED + WALKS):
        world = World(seed, nodes="abc")
        for _ in range(40):
            choose, owner = world.random, world.owner
            world.target = choose.choice([*world.jobs])
            power = owner.start if owner.bitmaps is None else owner.stop
            rare = (world.grow_disk, owner.kill_qemu, owner.rewrite if owner.bitmaps is None else power)
            operation = choose.choice([*[world.replicate] * 6, power, power, *rare, world.target.cut_power])
            owner.is_guest_running = owner.bitmaps is not None and choose.random() < 0.3
            if choose.random() < 0.2:
                world.arm(choose.choice(FAULTS[:-1]), choose.randrange(100))
            with suppress(Killed):
                operation()
            world.disarm()
            answers.append((owner.bitmaps is not None, world.confirm()))
    assert {*answers} == {(False, False), (False, True), (True, False), (True, True)}


def test_both_jobs_stay_incremental_when_the_guest_moves_with_or_without_a_last_run():
    for has_last_run in (True, False):
        world = World(SEED, nodes="abc")
        first, second, third = world.nodes
        first.start()
        for world.target in (second, third, second, third):
            world.replicate()
        first.stop()
        world.target = second
        if has_last_run:
            world.replicate()
        world.fail_over()
        for world.target in (third, first):
            assert world.replicate().compared == []
            world.check()


def test_returned_node_keeps_its_unreplicated_data_in_snapshots():
    world = World(SEED)
    failed_over(world)
    lost = world.target.content(world.disks)
    world.replicate()
    world.replicate()
    assert dict(world.target.snapshots) == lost
    assert len(world.target.snapshots) == len(lost)
