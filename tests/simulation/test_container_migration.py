"""Whatever fails at any moment of its migration, a container ends up on one node with all its data."""

from __future__ import annotations

import pytest

from quorate.guests.lxc.disks import mounts
from quorate.guests.migration.container.source import ContainerSource
from quorate.guests.migration.container.target import ContainerDestination
from tests.simulation.container_world import CONFIG, FAULTS, World, install, random_world, run
from tests.simulation.migration_world import WrongError
from tests.support.seeds import seed_of_run

SEEDS = 300
MANY_SEEDS = 20_000


@pytest.fixture(autouse=True)
def simulated(monkeypatch: pytest.MonkeyPatch) -> None:
    install(monkeypatch)


def outcome(world: World) -> str:
    description = f"{world.faults}, lasting {world.lasts}, running: {world.running}"
    try:
        return run(world)
    except WrongError as error:
        pytest.fail("\n".join([f"{description}: {error}", *world.log]), pytrace=False)


def outcomes_of(fault: str, *, running: bool) -> set[str]:
    """Strike at every moment of a migration, briefly and for long."""
    outcome(undisturbed := World(running=running))
    moments = range(1, undisturbed.now + 1)
    return {
        outcome(World(faults={moment: fault}, running=running, lasts=lasts))
        for moment in moments
        for lasts in (3, 40)
    }


def test_restart_applies_pending_changes_and_offline_migration_keeps_them() -> None:
    restarted, offline = World(), World(running=False)
    assert (outcome(restarted), restarted.config().get("tty")) == ("runs on target", "4")
    assert (outcome(offline), "[pve:pending]\ntty: 4" in offline.text) == ("stopped on target", True)


def test_container_that_cannot_start_on_the_target_runs_on_the_source_with_its_old_config() -> None:
    world = World(faults={1: "target cannot start it"})
    assert (outcome(world), world.text) == ("runs on source", CONFIG)


def test_start_that_fails_without_quorum_can_be_undone_by_the_recovery() -> None:
    faults = {12: "target cannot start it", 51: "target without quorum", 53: "source loses power"}
    world = World(faults=faults, lasts=29)
    assert outcome(world) == "runs on source"
    assert any("target: start <- target without quorum" in line for line in world.log)


def test_returned_container_starts_whenever_the_source_loses_quorum() -> None:
    faults = {1: "target cannot start it"}
    outcome(returned := World(faults=dict(faults)))
    for moment in range(2, returned.now + 1):
        assert outcome(World(faults=faults | {moment: "source without quorum"}, lasts=5)) == "runs on source"


@pytest.mark.parametrize("fault", FAULTS)
def test_one_fault_at_every_moment_needs_no_administrator(fault: str) -> None:
    off = {f"off on {fault.split()[0]}"} if "power" in fault else set()
    assert outcomes_of(fault, running=True) - off <= {"runs on source", "runs on target"}
    assert outcomes_of(fault, running=False) <= {"stopped on source", "stopped on target"}


def test_several_faults() -> None:
    outcomes = {outcome(random_world(seed)) for seed in range(SEEDS)}
    assert len(outcomes) == 6, "runs, off and stopped, on either node"


@pytest.mark.search
@pytest.mark.timeout(1800)
def test_many_more_seeds() -> None:
    first = seed_of_run(SEEDS)
    for seed in range(first, first + MANY_SEEDS):
        outcome(random_world(seed))


@pytest.mark.parametrize(
    ("owner", "omitted", "fault", "complaint"),
    [
        (mounts, "unmount_all", "abort", "mounted on both nodes"),
        (ContainerDestination, "flush", "abort", "the last write was"),
        (ContainerSource, "proceed", "target full", "does not run"),
    ],
)
def test_omitted_step_is_noticed(monkeypatch, owner, omitted, fault, complaint) -> None:
    monkeypatch.setattr(owner, omitted, lambda *_, **__: None)
    with pytest.raises(pytest.fail.Exception, match=complaint):
        outcomes_of(fault, running=True)
