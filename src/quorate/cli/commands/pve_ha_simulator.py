"""``pve-ha-simulator``: read a scenario from standard input, and print the HA engine's decisions as JSON."""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from typing import Final, NoReturn

from quorate.cli.framework.program import run_command_line
from quorate.ha.engine.policy import CLASSIC, PRODUCTION
from quorate.ha.simulator.classic_clock import run_classic
from quorate.ha.simulator.scenario import ScenarioError, parse_scenario
from quorate.ha.simulator.timed_clock import run_timed

USAGE: Final = """\
USAGE: pve-ha-simulator [--classic] < SCENARIO.json

Simulate a cluster, and print each decision as [time, node, kind, ..., reason].

  --classic   decide as Proxmox VE's HA manager does, on the clock of its simulator, and print no reasons
"""


def main(argv: Sequence[str]) -> int:
    """Run the simulator; return the exit status. Needs neither root nor a cluster."""
    if list(argv) in (["--help"], ["-h"], ["help"]):
        print(USAGE, end="")
        return 0
    classic = list(argv) == ["--classic"]
    if (argv and not classic) or sys.stdin.isatty():
        print(USAGE, end="", file=sys.stderr)
        return 255
    try:
        decisions = simulate(sys.stdin.buffer.read(), classic=classic)
    except ScenarioError as err:
        print(f"cannot simulate the scenario: {err}", file=sys.stderr)
        return 255
    print("[\n" + ",\n".join(map(json.dumps, decisions)) + "\n]")
    return 0


def simulate(data: bytes, *, classic: bool) -> list[list[object]]:
    """Return the decisions for the inputs of a scenario, given as JSON."""
    try:
        inputs = json.loads(data)
    except (ValueError, RecursionError) as err:
        raise ScenarioError(f"standard input is not valid JSON: {err}") from None
    if classic:
        return run_classic(parse_scenario(inputs, percent=False), CLASSIC)
    events = run_timed(parse_scenario(inputs, percent=True), PRODUCTION)
    return [[round(e.time, 2), e.node, *e.decision, e.message] for e in events if e.decision]


def entry() -> NoReturn:
    """The console script."""
    run_command_line("pve-ha-simulator", main)


if __name__ == "__main__":
    entry()
