"""A guest that moves runs on exactly one node, whatever fails at any moment, and nothing is left behind."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import pytest

from quorate.guests.migration.incoming import Incoming, Stage
from quorate.guests.migration.protocol import Answer, MigrationError, Phase, migrate
from quorate.guests.qemu.disks.block_jobs import BlockJobError, BlockJobs
from quorate.guests.qemu.qmp.monitor import RefusedError
from tests.simulation.migration_world import (
    FAULTS,
    FarTarget,
    NearSource,
    World,
    WrongError,
    phases,
    random_world,
    run,
)
from tests.support.seeds import seed_of_run

GUIDE = Path(__file__).resolve().parents[2] / "docs/guide/migration.md"
COLUMNS = {
    "Prepare": {Phase.LOCK, Phase.START},
    "Copy disks": {Phase.COPY, Phase.MIRROR},
    "Transfer memory": {Phase.MEMORY},
    "Switch over": {Phase.SWITCH},
    "Clean up": {Phase.FINISH},
}
SEEDS = 5000
MANY_SEEDS = 200_000


def test_an_undisturbed_migration() -> None:
    assert run(World()) == "runs on target"
    assert run(World(running=False)) == "stopped on target"


def test_a_seed_gives_the_same_run_every_time() -> None:
    runs = [random_world(7) for _ in range(2)]
    assert run(runs[0]) == run(runs[1])
    assert runs[0].log == runs[1].log


@pytest.mark.parametrize("fault", [fault for fault in FAULTS if not fault.startswith("move")])
def test_one_fault_at_every_moment_ends_as_on_real_nodes(fault: str) -> None:
    """The guide's table is what tests/lab/migration/test_migration_failures.py gets."""
    [cells] = [line.split(" | ")[1:] for line in GUIDE.read_text().splitlines() if f"| {fault} |" in line]
    for (column, phases_), cell in zip(COLUMNS.items(), cells, strict=True):
        real = cell.rstrip(" |").replace("restarted", "off")
        assert real == "-" or real in ends(fault, phases_), column


def ends(fault: str, wanted: set[Phase]) -> set[str]:
    """Where the guest is after this fault at any moment of these phases; short faults and long ones."""
    found = set()
    for moment, phase in enumerate(phases(), 1):
        for lasts in (5, 6, 40) if phase in wanted else ():
            state, _, node = run(World(faults={moment: fault}, lasts=lasts)).partition(" on ")
            found.add(f"{node}, off" if state == "off" else node)
    return found


@pytest.mark.parametrize("first", range(0, SEEDS, 1000))
def test_seeds(first: int) -> None:
    run_seeds(first, 1000)


@pytest.mark.search
@pytest.mark.timeout(1800)
def test_many_more_seeds() -> None:
    run_seeds(seed_of_run(SEEDS), MANY_SEEDS)


def run_seeds(first: int, count: int) -> None:
    ends = set()
    for seed in range(first, first + count):
        world = random_world(seed)
        faults = dict(world.faults)
        try:
            ends.add(run(world))
        except WrongError as error:
            log = "\n".join(world.log)
            pytest.fail(f"seed {seed}, {faults}, lasting {world.lasts}: {error}\n{log}")
    assert len(ends) == 6, "runs, off and stopped, on either node"


def test_guest_runs_on_while_the_target_cannot_clean_up() -> None:
    """Its storage hangs for longer than anybody would leave a guest paused."""
    failed = 0
    for moment in range(1, len(phases()) + 1):
        world = World(faults={moment: "target storage hangs"}, lasts=10_000)
        try:
            migrate(NearSource(world), FarTarget(world), running=True, begin=world.begin)
        except MigrationError:
            failed += 1
        assert world.processes[world.file].running, moment
        assert not world.locked, moment
    assert failed


def test_unread_job_result_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """The runner takes a job that has left the list, or has ended, for a successful one."""
    for name in ("poll", "finish", "release"):
        real = getattr(BlockJobs, name)

        def trusting(jobs, real=real):
            with suppress(BlockJobError, RefusedError):
                return real(jobs)
            return []

        monkeypatch.setattr(BlockJobs, name, trusting)
    with pytest.raises(pytest.fail.Exception, match="lacks writes"):
        run_seeds(0, 1000)


class Hasty(NearSource):
    """Continues its guest without looking where the file is."""

    def has_not_moved(self) -> bool:
        return True


class Greedy(Incoming):
    """Takes the guest as soon as it has its memory."""

    def decide(self) -> bool:
        if self._node.stage() is Stage.HELD:
            self._take(Stage.HELD)
        return super().decide()


class Forgetful(Incoming):
    """Gives up at once when the source is silent."""

    def decide(self) -> bool:
        self._clear()
        return True


class Rash(Incoming):
    """Takes what a power failure has left of its record for the truth."""

    def decide(self) -> bool:
        if self._node.stage() is Stage.RECEIVING:
            self._clear()
        return super().decide()


class Trusting(Incoming):
    """Says that it runs the guest without looking whether it has it."""

    def resume(self) -> Answer:
        self._node.unlock()
        self._node.forget()
        return Answer.RUNNING


@pytest.mark.parametrize("wrong", [Hasty, Greedy, Forgetful, Rash, Trusting])
def test_a_broken_rule_is_noticed(wrong: type, monkeypatch: pytest.MonkeyPatch) -> None:
    where = "NearSource" if issubclass(wrong, NearSource) else "Incoming"
    monkeypatch.setattr(f"tests.simulation.migration_world.{where}", wrong)
    with pytest.raises(pytest.fail.Exception):
        run_seeds(0, 1000)
