"""`./dev bench --compare COMMIT`: are the operations of this clone slower than those of another commit?

Two labs stand side by side, one with the programs of each. Every line is measured on both before the next
one begins, so that what disturbs one disturbs the other; their ratio counts, and how it varies.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from bench.agents import client, round_trip
from bench.cluster import calm, measured_cluster, used_by_daemons
from bench.figures import Difference, difference
from bench.lines import REPEATED
from bench.measure import TREE, Figures, Side, rounds
from bench.priorities import place, prefer
from bench.table import render_differences
from lab import LabError
from lab.roots.layer import ROOT
from quorate.base import compiled

LEAST_ROUNDS = 3
"""Fewer tell nothing about the noise."""
NEEDED = ("src", "debian", "pyproject.toml")


def compare(arguments: argparse.Namespace) -> int:
    """The exit status: 1 when a line is slower by more than the noise. Raises LabError."""
    if arguments.rounds < LEAST_ROUNDS:
        raise LabError(f"A comparison needs {LEAST_ROUNDS} rounds or more, to know the noise.")
    if not compiled.why_not(compiled.DIRECTORY):
        raise LabError(
            "This clone has compiled modules and the other commit has none, which would hide a regression."
            f" Remove {compiled.DIRECTORY} first."
        )
    with ExitStack() as stack:
        other = stack.enter_context(clone_of(arguments.compare))
        sides = [_side(stack, clone, arguments) for clone in (other, ROOT)]
        rounds(sides, arguments.rounds, only=arguments.only, report=_say)
    before, now = (side.figures for side in sides)
    found = differences(before, now)
    print(f"\n{arguments.compare} before, this clone now; {arguments.rounds} rounds in turn\n")
    print(render_differences(found))
    slower = [each.name for each in found if each.verdict == "SLOWER"]
    print(f"\nSlower by more than the noise: {', '.join(slower) or 'nothing'}.")
    arguments.json.parent.mkdir(parents=True, exist_ok=True)
    document = {
        name: {"values": each.values, "round_trips": each.round_trips, "processor_time": each.spent}
        for name, each in ((arguments.compare, before), ("now", now))
    }
    arguments.json.write_text(json.dumps(document, indent=1) + "\n")
    return 1 if slower else 0


def differences(before: Figures, now: Figures) -> list[Difference]:
    """Of the times of all lines, and of the daemons' processor time on all nodes together."""
    found = []
    for line in REPEATED:
        if line.name in now.values and "tmpfs" not in line.name:
            values = before.values[line.name], now.values[line.name]
            found.append(difference(line.name, line.unit, *values, rate=line.scale == 0))
    for name in now.spent:
        sums = [
            [sum(of_nodes) for of_nodes in zip(*each.spent[name].values(), strict=True)]
            for each in (before, now)
        ]
        if min(map(min, sums)) >= 1:  # what the kernel answers alone takes the daemon nothing
            found.append(difference(f"{name}, CPU", "µs", *sums))
    return found


@contextmanager
def clone_of(commit: str, root: Path = ROOT) -> Iterator[Path]:
    """The programs of a commit, with this clone's Python environment. Raises LabError."""
    with tempfile.TemporaryDirectory(prefix="quorate-bench-") as directory:
        place = Path(directory)
        archive = place / "commit.tar"
        argv = ["git", "-C", str(root), "archive", "-o", str(archive), commit, "--", *NEEDED]
        done = subprocess.run(argv, capture_output=True, text=True, check=False)
        if done.returncode:
            raise LabError(f"Cannot take {commit!r} from this clone: {done.stderr.strip()}")
        subprocess.run(["tar", "-xf", str(archive), "-C", str(place)], check=True)
        (place / ".venv").symlink_to(root / ".venv")
        yield place


def _side(stack: ExitStack, clone: Path, arguments: argparse.Namespace) -> Side:
    lab = stack.enter_context(measured_cluster(arguments.nodes, clone))
    node = lab.node(arguments.node)
    operations, echo = stack.enter_context(client(node)), stack.enter_context(round_trip(node))
    place(lab, apart=not arguments.together, measured=node)
    prefer(lab, node)
    return Side(TREE, Figures(), echo, operations, lambda: used_by_daemons(lab), lambda: calm(lab, _say))


def _say(text: str) -> None:
    print(f"  {text}", flush=True)
