"""A node is cut off at each write of each operation. Random scenarios rarely hit such a moment."""

from __future__ import annotations

import pytest

from tests.simulation.ha.config import Config
from tests.simulation.ha.scenario import Scenario
from tests.simulation.ha.world import World

BEGIN = 20.5
END = BEGIN + 165
"""Late enough for a recovery on the other side."""
WRITES = 12
MASTER = "n1"


def operations(host: str) -> dict[str, list[tuple]]:
    """Return the events of each operation; the last one is at `BEGIN`."""
    disarm, ignore = ("command", "disarm-ha freeze"), ("set_state", "vm:100", "ignored")
    return {
        "restart": [(BEGIN, "restart", host, "lrm")],
        "disarm": [(BEGIN, *disarm)],
        "arm": [(10, *disarm), (BEGIN, "command", "arm-ha")],
        "ignore": [(BEGIN, *ignore)],
        "add": [(10, *ignore), (12, "restart", host, "lrm"), (BEGIN, "set_state", "vm:100", "started")],
        "start": [(8, "command", "stop vm:100 0"), (BEGIN, "set_state", "vm:100", "started")],
        "migrate": [(0, "slow_job", "vm:100", "move", 0.2), (BEGIN, "command", "migrate vm:100 n2")],
        "maintenance": [
            (0, "slow_job", "vm:100", "move", 0.2),
            (BEGIN, "command", f"enable-node-maintenance {host}"),
        ],
        "reboot": [(0, "slow_job", "vm:100", "stop", 0.2), (BEGIN, "shutdown", host, "reboot", 10)],
    }


@pytest.mark.long
@pytest.mark.parametrize("host", [MASTER, "n3"])
@pytest.mark.parametrize("operation", list(operations(MASTER)))
def test_cut_at_any_write_of_an_operation_keeps_the_invariants(operation: str, host: str) -> None:
    moves = operation in ("migrate", "maintenance")
    for count in range(2 * WRITES if moves else WRITES):
        for victim in (None, host, *["n2"] * moves):
            events = (*operations(host)[operation], (BEGIN, "cut_after_writes", count, victim))
            config = Config(states=(("vm:100", "started"),))
            world = World(Scenario(owners=(("vm:100", host),), config=config, events=events))
            world.clock.run_until(BEGIN - 0.1)
            assert world.faults.node("master").name == MASTER
            print(events)
            world.clock.run_until(END)
            assert world.cluster.cuts, "the operation has too few writes"
