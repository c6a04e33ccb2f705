"""``./dev lifetime``: a random admin and random faults on three nodes. See docs/guide/lifetime.md."""

import argparse
import math
import random
import secrets
import sys
import time
from contextlib import ExitStack
from pathlib import Path

from lab import LabError
from lab.commands.lifetime import add_options
from lab.progress import Step as Progress
from lab.roots.layer import ROOT
from tests.lifetime import admin, site
from tests.lifetime.ending import finish
from tests.lifetime.model import ViolationError
from tests.lifetime.player import FAULTS, Player
from tests.lifetime.site_operations import OPERATIONS
from tests.lifetime.steps import parse_steps, shortened

ARTIFACTS = ROOT / "artifacts/lifetime"
_LOGS = "tail -n 200 /var/log/pve/replicate/* /var/log/pve/tasks/?/UPID*"


def random_steps(player, seed, minutes=math.inf, count=sys.maxsize, *, outages=True):
    """Yield steps until the time is up, or ``count`` of them besides the writes."""
    rng, end, step = random.Random(seed), time.monotonic() + minutes * 60, None
    for _ in range(count):
        if time.monotonic() >= end:
            return
        yield from admin.writes(rng, player.world)
        step = admin.next_step(rng, player.world, player.durations, step)
        if outages:
            step = admin.with_outage(rng, player.world, player.durations, step)
        yield step


def run(steps_for, directory, kernel="shared", **lab_options):
    """Play the steps that ``steps_for(player)`` yields, and return the player. Raises LabError."""
    directory.mkdir(parents=True, exist_ok=True)
    with ExitStack() as stack:
        with Progress("Preparing the nodes"):
            lab = stack.enter_context(site.prepared_lab(kernel, **lab_options))
        player = Player(
            lab,
            stack.enter_context((directory / "commands.log").open("w")),
            site.setup_of(kernel, lab_options.get("ceph")),
        )
        stack.callback(_keep_evidence, player, directory)

        def play(step):
            known = len(player.findings)
            error = player.play(step)
            if step.name != "write":
                print(f"{time.strftime('%T')} {step}" + (f"  # {error}" if error else ""), flush=True)
            for vmid, text, _ in player.findings[known:]:
                print(f"VIOLATION {vmid} {text}", flush=True)
            return error

        try:
            for step in steps_for(player):
                play(step)
            print("Ending all faults, and checking every guest", flush=True)
            finish(player, play)
        except LabError as error:
            player.report("", ViolationError(4, f"the run cannot continue: {error}"))
    return player


def _keep_evidence(player, directory):
    (directory / "all.steps").write_text("".join(f"{each.step}\n" for each in player.played))
    for node in player.lab.nodes:
        (directory / f"{node.name}.journal").write_text(node.journal(), errors="replace")
        if node.is_on:
            (directory / f"{node.name}.tasks").write_text(
                site.sh(node, _LOGS, check=False).stdout, errors="replace"
            )


def summarize(player, directory):
    print(f"\n{'step':24} succeeded  failed")
    for name in sorted(player.succeeded | player.failed):
        print(f"{name:24} {player.succeeded[name]:9} {player.failed[name]:7}")
    for number, (vmid, text, played) in enumerate(player.findings, 1):
        file = directory / f"{number}-{vmid or 'cluster'}.steps"
        short = shortened(played, vmid) if vmid else [each.step for each in played]
        file.write_text("".join(f"{step}\n" for step in short))
        print(f"\n{f'Guest {vmid}' if vmid else 'The cluster'} broke {text}")
        print("  " + "; ".join(str(step) for step in short if step.name != "write"))
        print(f"  To repeat it, add to the same options: --replay {file}  (or all.steps beside it)")
    print(f"\n{len(player.findings)} violations. Commands, journals and task logs are in {directory}")


def _steps_file(name):
    try:
        steps = parse_steps(Path(name).read_text(encoding="utf-8-sig"))
    except (OSError, ValueError) as error:
        raise argparse.ArgumentTypeError(f"cannot read {name}: {error}") from error
    if unknown := {step.name for step in steps} - {*OPERATIONS, *FAULTS, "write"}:
        raise argparse.ArgumentTypeError(f"{name} has unknown steps: {', '.join(sorted(unknown))}")
    return steps


def main(argv=None):
    parser = argparse.ArgumentParser(prog="./dev lifetime", description=__doc__)
    add_options(parser, _steps_file)
    parser.set_defaults(seed=secrets.randbelow(1_000_000))
    options = parser.parse_args(argv)
    is_random = options.replay is None
    print(f"lifetime test: {f'--seed {options.seed}' if is_random else 'replay'}", flush=True)
    directory = ARTIFACTS / f"{options.seed if is_random else 'replay'}-{time.strftime('%m%d-%H%M%S')}"
    try:
        player = run(
            lambda player: (
                random_steps(player, options.seed, options.minutes) if is_random else options.replay
            ),
            directory,
            options.kernel,
            release=options.release,
            ceph=options.ceph,
            pbs=options.pbs,
            sites=options.sites,
            clone=options.source.resolve(),
        )
    except LabError as error:
        print(error, file=sys.stderr)
        return 2
    summarize(player, directory)
    if not player.succeeded["write"]:
        print("No guest has written anything, so the run shows nothing. Give it more time.")
    return int(bool(player.findings) or not player.succeeded["write"])


if __name__ == "__main__":
    raise SystemExit(main())
