"""The checkers can fail: every wrong machine of ``mutations`` is noticed within a number of seeds."""

from __future__ import annotations

import pytest

from quorate.pmxcfs.base.wire import FsMessage, FsOp
from quorate.pmxcfs.dfsm.effects import Mode
from tests.simulation.checker import Violation
from tests.simulation.mutations import MUTATIONS, KeepsLateQueue
from tests.simulation.node import SimulatedMachine
from tests.simulation.world import World

SEEDS = 1500
"""The worst one needs 292; most are noticed within ten."""
KNOWN = {"ForgetsQueueAtTheEnd": 292, "StaysReadOnly": 254}
"""What is noticed late: the seed to try before all others. When the worlds have changed, all are tried."""


class InterruptedUpdates(World):
    """The membership changes whenever a node that is being updated has queued a message. That is rare."""

    def _step(self) -> None:
        super()._step()
        nodes = [node for node in self.nodes.values() if node.machine is not None and not node.hung]
        updating = [node for node in nodes if node.mode is Mode.UPDATE]
        if self.healed or not updating:
            return
        if any(node.machine.member.queues.late for node in updating):
            self._fault_stale_member(updating[0])
        for node in nodes:
            if node.mode is Mode.SYNCED and not node.waiting:
                message = FsMessage(FsOp.MTIME, b"a", offset=self.steps)
                node.submit(message.op, message.parts(), 100_000 + self.steps)


@pytest.mark.parametrize("mutant", MUTATIONS, ids=lambda mutant: mutant.__name__)
def test_mutation_is_noticed(mutant: type[SimulatedMachine]) -> None:
    world = InterruptedUpdates if mutant is KeepsLateQueue else World
    for seed in (KNOWN.get(mutant.__name__, 0), *range(SEEDS)):
        try:
            world(seed, mutant).run()
        except Violation:
            world(seed).run()  # the real machine passes
            return
    pytest.fail(f"{mutant.__name__} ({mutant.__doc__}) passes {SEEDS} seeds")
