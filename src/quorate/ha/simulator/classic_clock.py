"""The clock of the original's simulator: the daemons take turns, and every round takes one second."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from itertools import count
from typing import Final

from quorate.ha.engine.policy import Policy
from quorate.ha.simulator.cluster import Cluster, Event, Node
from quorate.ha.simulator.scenario import Scenario
from quorate.ha.simulator.script import execute

MIN_TURN: Final = 20
TURNS_PER_BATCH: Final = 5
END_DELAY: Final = 500
"""Seconds after the last command at which a simulation ends."""


def run_classic(scenario: Scenario, policy: Policy) -> list[list[object]]:
    """Run a scenario in turns. Returns its decisions as ``[time, node, kind, ...]``."""
    cluster = Cluster(scenario, policy)
    batches = deque(scenario.batches)
    turns = count()
    not_before = last_command = 0.0
    while True:
        _take_turn(cluster)
        if cluster.now < not_before or next(turns) % TURNS_PER_BATCH:
            continue
        if batches:
            for words in batches.popleft():
                not_before = max(not_before, cluster.now + execute(cluster, words))
                last_command = cluster.now
        elif cluster.now - last_command > END_DELAY:
            return [[int(event.time), event.node, *event.decision] for event in _decisions(cluster.events)]


def _take_turn(cluster: Cluster) -> None:
    start, skipped = cluster.now, cluster.skipped_turns
    for node in cluster.nodes.values():
        cluster.watchdog_stamp = cluster.now
        if node.crm is not None and not skipped["crm"]:
            result = cluster.run(node, "crm", node.crm.round(cluster.now))
            cluster.now += 1
            if result.exited:
                # An LRM that boots here still has the time of the turn's start on its clock.
                cluster.daemon_exited(node, "crm", lrm_time=start)
        if not skipped["lrm"]:
            _run_lrm(cluster, node)
        cluster.check_watchdogs()
    cluster.now = max(cluster.now, start + max(MIN_TURN, 2 * len(cluster.nodes)))
    for daemon, turns in skipped.items():
        skipped[daemon] = max(0, turns - 1)


def _run_lrm(cluster: Cluster, node: Node) -> None:
    if node.lrm is None:
        return
    # The original's LRMs share one flag for their first status, because they run in one process.
    node.lrm.announced = cluster.lrm_announced
    result = cluster.run(node, "lrm", node.lrm.round(cluster.now))
    cluster.lrm_announced = node.lrm.announced
    cluster.now += 1
    if result.exited:
        cluster.daemon_exited(node, "lrm")


def _decisions(events: Iterable[Event]) -> Iterator[Event]:
    """Drop log messages, and the lasting conditions that each new master reports again."""
    deferred: set[object] = set()
    suspended: set[object] = set()
    unrecoverable: set[object] = set()
    for event in events:
        match event.decision:
            case () | ("reason", *_):
                continue
            # The recorded format has no reason for these refusals.
            case ("command", _, "refused" | "ignored", None):
                continue
            case ("groups", "refused", str(reason)) if not reason.startswith(("version:", "mode:")):
                continue
            case ("disarm", "deferred", sid):
                seen = deferred
            case ("suspend", sid):
                seen = suspended
            case ("recover", sid, _, None):
                seen = unrecoverable
            case decision:
                if decision[0] in ("service", "forget"):
                    unrecoverable.discard(decision[1])
                elif decision[:3] == ("command", ["arm-ha"], "accepted"):
                    suspended.clear()
                yield event
                continue
        if sid not in seen:
            seen.add(sid)
            yield event
