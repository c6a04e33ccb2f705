"""Failover times and outages, on the virtual clock with the real timers."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.simulation.ha.config import Config
from tests.simulation.ha.scenario import Scenario
from tests.simulation.ha.world import World

WATCHDOG_FAILOVER_SECONDS = 140
POWER_FAILOVER_SECONDS = 20
CLUSTERS = [(3, "majority"), (2, "qdevice")]
MOMENTS = [45.0, 47.5]
"""Different points between two renewals."""


def started(
    nodes: int, quorum: str, moment: float, *, power: bool = False, device_seconds: int = 10
) -> World:
    """Return a world in which every node runs one guest."""
    owners = tuple((f"vm:{100 + number}", f"n{number}") for number in range(1, nodes + 1))
    config = Config(
        states=tuple((sid, "started") for sid, _ in owners), datacenter="fencing: both\n" if power else ""
    )
    scenario = Scenario(
        nodes=nodes,
        quorum=quorum,
        owners=owners,
        config=config,
        device_seconds=device_seconds,
    )
    world = World(scenario)
    world.clock.run_until(moment)
    return world


def failover_seconds(world: World, *, of_master: bool, fault: str, dead_bmc: bool = False) -> float:
    master = world.faults.node("master").name
    victim = master if of_master else next(name for name in world.nodes if name != master)
    sid, begin = f"vm:10{victim[1]}", world.clock.now
    assert world.guests.running[sid] == {victim}
    world.faults.dead_bmc(victim, 1000 * dead_bmc)
    getattr(world.faults, fault)(victim, 1000)
    while not world.guests.running[sid] - {victim} and world.clock.now < begin + 300:
        world.clock.run_until(world.clock.now + 0.5)
    assert {name for _, name, _ in world.resets} <= {victim}
    return world.clock.now - begin


@pytest.mark.parametrize(("nodes", "quorum"), CLUSTERS)
@pytest.mark.parametrize("of_master", [False, True], ids=["member", "master"])
@pytest.mark.parametrize(("moment", "fault"), [(MOMENTS[0], "power_loss"), (MOMENTS[1], "cut")])
@pytest.mark.parametrize("power", [False, True], ids=["watchdog", "power"])
def test_failover_time(nodes, quorum, of_master, moment, fault, power) -> None:
    seconds = failover_seconds(started(nodes, quorum, moment, power=power), of_master=of_master, fault=fault)
    assert seconds <= (POWER_FAILOVER_SECONDS if power else WATCHDOG_FAILOVER_SECONDS)


@pytest.mark.parametrize("of_master", [False, True], ids=["member", "master"])
def test_dead_bmc_falls_back_to_the_watchdog(of_master) -> None:
    world = started(3, "majority", MOMENTS[0], power=True)
    seconds = failover_seconds(world, of_master=of_master, fault="cut", dead_bmc=True)
    assert 110 < seconds <= WATCHDOG_FAILOVER_SECONDS


@pytest.mark.parametrize(("nodes", "quorum"), CLUSTERS)
@pytest.mark.parametrize(("moment", "spread"), [(MOMENTS[0], 0), (MOMENTS[1], 15)])
@pytest.mark.parametrize(("power", "device_seconds"), [(False, 30), (True, 10)])
def test_outage_of_the_whole_network_resets_no_node(
    nodes, quorum, moment, spread, power, device_seconds
) -> None:
    world = started(nodes, quorum, moment, power=power, device_seconds=device_seconds)
    world.faults.outage(30, spread)
    world.clock.run_until(moment + 150)
    assert world.resets == []
    assert len(world.guests.starts) == nodes


@pytest.mark.parametrize(("of_master", "kind"), [(False, "lrm"), (True, "lrm"), (True, "crm")])
def test_killed_daemon_resets_its_node_and_the_guest_is_recovered(of_master, kind) -> None:
    """systemd restarts the daemon before the reset, on a node whose watchdog can no longer be fed."""
    world = started(3, "majority", MOMENTS[0])
    master = world.faults.node("master").name
    victim = master if of_master else next(name for name in world.nodes if name != master)
    world.scenario = replace(world.scenario, stay_off=(victim,))
    world.faults.kill(victim, kind)
    world.clock.run_until(MOMENTS[0] + WATCHDOG_FAILOVER_SECONDS)
    assert [name for _, name, _ in world.resets] == [victim]
    assert world.guests.running[f"vm:10{victim[1]}"]
