"""The options of `./dev test`."""

from __future__ import annotations

import argparse
import math
from collections.abc import Sequence

from lab.building.compiling import ensure_compiled
from lab.commands import checks
from lab.host import require_machine
from lab.roots.releases import RELEASES
from lab.setup import ensure_setup
from lab.testrun import shards, times
from lab.testrun.plan import read_plan
from lab.testrun.pool import WORKERS

MODES = ("--shard", "--status", "--stale", "--long", "--regular", "--record-times", "--help", "-h")


def main(argv: Sequence[str]) -> int:
    """Return the exit status. Raises LabError."""
    if argv and not any(word.partition("=")[0] in MODES for word in argv):
        ensure_setup(tests=True)
        return checks.run_pytest(argv)
    parser = _parser()
    options = parser.parse_args(argv)
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    if options.release and (options.record_times or options.regular is not None):
        parser.error("--release applies only to shards")
    if options.record_times:
        times.refresh_record()
        return 0
    plan = read_plan()
    if options.status:
        shards.print_status(shards.results_of(plan, release=options.release))
        return 0
    for name in options.shard:
        plan.shard(name)  # refuse a typo before the set-up
    require_machine()
    ensure_setup(tests=True)
    if not argv:
        return checks.test(plan.files(plan.core))
    ensure_compiled()
    if options.regular is not None:
        return shards.run_regular(plan, options.regular, options.jobs)
    results = shards.results_of(plan, options.shard, options.release)
    if not options.shard:
        results = shards.oldest_that_fit(results, math.inf if options.long else options.stale)
    status = shards.run_shards(plan, results, options.jobs)
    return max(status, checks.test(plan.files(plan.core))) if options.long else status


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="./dev test",
        description="Run the quick and the core tests. Arguments other than these go to pytest.",
        allow_abbrev=False,
    )
    mode = parser.add_mutually_exclusive_group().add_argument
    mode("--shard", nargs="+", action="extend", default=[], metavar="NAME", help="run or resume shards")
    mode("--status", action="store_true", help="list the shards, and which have passed on this code")
    mode("--stale", type=float, metavar="MINUTES", help="run the shards with the oldest pass that fit")
    mode("--long", action="store_true", help="run all shards that are not current, then the default tests")
    mode("--regular", type=float, nargs="?", const=math.inf, metavar="MINUTES", help="run the regular tier")
    mode("--record-times", action="store_true", help="update tests/durations.json from the last runs")
    parser.add_argument("--release", choices=list(RELEASES), help="the Debian release of the shards' nodes")
    parser.add_argument("--jobs", type=int, default=WORKERS, metavar="N", help=f"files at a time ({WORKERS})")
    return parser
