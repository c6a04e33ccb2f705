"""The CPU time of the HA master's rounds in a large cluster: ``python -m bench.ha_round``.

A round includes parsing every ``lrm_status`` and ``manager_status``, and serializing the latter.
"""

from __future__ import annotations

import argparse
import random
import time
from dataclasses import replace
from itertools import count
from statistics import median
from typing import Any

from quorate.config.availability.ha_model import (
    HaConfig,
    HaSettings,
    NodeRule,
    Resource,
    ResourceRule,
    Rule,
    Scheduler,
)
from quorate.config.availability.ha_state import (
    PROTOCOL,
    AgentStatus,
    JobResult,
    dump_agent_status,
    dump_manager_status,
    parse_agent_status,
    parse_manager_status,
)
from quorate.ha.engine import effects
from quorate.ha.engine.crm import Crm
from quorate.ha.engine.policy import PRODUCTION
from quorate.ha.engine.view import ClusterView, GuestLoad, Load, NodeLoad

GIB = 2**30
SCHEDULERS: tuple[Scheduler, ...] = ("basic", "static", "dynamic")
ROUNDS = 5


class LargeCluster:
    """One master, whose LRMs confirm every start. Four of ten guests have a rule."""

    def __init__(self, resources: int, nodes: int, scheduler: Scheduler) -> None:
        names = [f"node{number:02}" for number in range(nodes)]
        sids = [f"vm:{100 + number}" for number in range(resources)]
        self.members = dict.fromkeys(names, True)
        self.owners = {sid: names[number % nodes] for number, sid in enumerate(sids)}
        self.config = HaConfig(
            resources=dict.fromkeys(sids, Resource()),
            rules=self._rules(sids, names),
            settings=HaSettings(scheduler=scheduler),
        )
        sizes = random.Random(1)
        guests = {sid: _guest(sizes) for sid in sids}
        hosts = {
            name: NodeLoad(max_cpu=128, max_memory=2048 * GIB, cpu=sizes.uniform(20, 60), memory=600 * GIB)
            for name in names
        }
        self.load = Load(nodes=hosts, guests=guests)
        self.manager = b""
        self.agents: dict[str, bytes] = {}
        self.powered_off: frozenset[str] = frozenset()
        self.recovered = 0
        self.now = 0.0
        uids = count()
        self.crm = Crm(names[0], PRODUCTION, lambda: f"{next(uids):022}")

    def round(self, after: float) -> float:
        """Run the master's next round. Returns its CPU time in seconds."""
        self.now += after
        self._confirm_orders()
        start = time.process_time()
        effects.drive(self.crm.round(self.now), self._perform)
        return time.process_time() - start

    def power_off(self, node: str) -> None:
        self.members = {**self.members, node: False}
        self.powered_off |= {node}

    def _rules(self, sids: list[str], names: list[str]) -> tuple[Rule, ...]:
        rules: list[Rule] = []
        for first in range(0, len(sids) - 3, 10):
            apart, pinned = tuple(sids[first : first + 2]), tuple(sids[first + 2 : first + 4])
            nodes = {names[(first + offset) % len(names)]: 0 for offset in range(2, 8)}
            rules.append(ResourceRule(name=f"apart{first}", resources=apart, affinity="negative"))
            rules.append(NodeRule(name=f"pinned{first}", resources=pinned, nodes=nodes))
        for first in range(4, len(sids) - len(names), 10 * len(names)):
            together = (sids[first], sids[first + len(names)])
            rules.append(ResourceRule(name=f"together{first}", resources=together, affinity="positive"))
        return tuple(rules)

    def _confirm_orders(self) -> None:
        idle = AgentStatus(state="active", protocol=PROTOCOL, timestamp=int(self.now))
        agents = {node: replace(idle, results={}) for node, online in self.members.items() if online}
        for sid, service in parse_manager_status(self.manager).service_status.items():
            if service.node in agents and service.state == "started":
                agents[service.node].results[service.uid] = JobResult(sid=sid, state="started", exit_code=0)
        self.agents |= {node: dump_agent_status(agent) for node, agent in agents.items()}

    def _perform(self, effect: effects.Effect[Any]) -> object:
        match effect:
            case effects.ReadView():
                return ClusterView(
                    wall_time=int(self.now),
                    quorate=True,
                    members=self.members,
                    owners=self.owners,
                    config=self.config,
                    manager=parse_manager_status(self.manager),
                    agents={node: parse_agent_status(data) for node, data in self.agents.items()},
                    powered_off=self.powered_off,
                )
            case effects.WriteManagerStatus(status):
                self.manager = dump_manager_status(status)
            case effects.TakeOverGuest(sid, _, target):
                self.owners[sid] = target
                self.recovered += 1
            case effects.ReadLoad():
                return self.load
            case effects.ReadBlockers() | effects.ReadStartChecks():
                return {}
            case effects.AcquireLock():
                return True
        return None


def _guest(sizes: random.Random) -> GuestLoad:
    cpus, memory = sizes.choice((1, 2, 4)), sizes.choice((2, 4, 8)) * GIB
    return GuestLoad(max_cpu=cpus, max_memory=memory, cpu=cpus / 10, memory=memory // 2, running=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--resources", type=int, default=5000)
    parser.add_argument("--nodes", type=int, default=32)
    arguments = parser.parse_args()
    print(f"{arguments.resources} resources on {arguments.nodes} nodes; CPU seconds per round")
    print("scheduler   first  steady   extra  recovery  recovered  balancing  manager_status")
    for scheduler in SCHEDULERS:
        cluster = LargeCluster(arguments.resources, arguments.nodes, scheduler)
        first = cluster.round(0)
        steady = median(cluster.round(10) for _ in range(ROUNDS))
        extra = median(cluster.round(0.5) for _ in range(ROUNDS))
        cluster.power_off(max(cluster.members))
        recovery = cluster.round(10)
        settings = replace(
            cluster.config.settings, auto_rebalance=True, rebalance_threshold=0, rebalance_hold_rounds=1
        )
        cluster.config = replace(cluster.config, settings=settings)
        balancing = max(cluster.round(10) for _ in range(2))
        print(
            f"{scheduler:9} {first:7.3f} {steady:7.3f} {extra:7.3f} {recovery:9.3f} {cluster.recovered:10}"
            f" {balancing:10.3f} {len(cluster.manager) // 1024:11} KiB"
        )


if __name__ == "__main__":
    main()
