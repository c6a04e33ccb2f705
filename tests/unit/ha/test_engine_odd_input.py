"""No content of the state files and no command makes a round raise or spin."""

import json
import random
from typing import get_args

import pytest

from quorate.config.availability.ha_state import (
    AgentMode,
    AgentState,
    NodeState,
    ServiceState,
    parse_agent_status,
    parse_manager_status,
)
from quorate.ha.engine import effects
from tests.support.ha_engine import Harness
from tests.support.seeds import seed_of_run

SIDS = ["vm:101", "vm:102", "ct:103", "vm:104", "vm:999", "nonsense"]
NODES = ["node1", "node2", "node3", "removed"]
WORDS = ["migrate", "relocate", "stop", "arm-ha", "disarm-ha", "ignore", "enable-node-maintenance", "0", "²"]
DURATION = 150
MAX_ROUNDS = 6 * DURATION * 5
"""Six daemons, each woken at most four times a second, plus its timers."""


def random_service(rng, sid):
    optional = {
        "uid": sid,
        "target": rng.choice(NODES),
        "cmd": [rng.choice(WORDS), rng.choice(NODES + WORDS)],
        "timeout": rng.choice([-1, 0, 60]),
        "failed_nodes": rng.sample(NODES, 2),
        "maintenance_node": rng.choice(NODES),
        "running": 1,
        "unprotected": 1,
    }
    entry = {key: value for key, value in optional.items() if rng.random() < 0.6}
    return {"state": rng.choice(get_args(ServiceState)), "node": rng.choice(NODES), **entry}


def random_cluster(rng):
    rule = {"id": "rr", "type": "resource-affinity", "affinity": rng.choice(["positive", "negative"])}
    cluster = Harness(
        {
            sid: {"node": rng.choice(NODES[:3]), "state": rng.choice(["started", "stopped"])}
            for sid in SIDS[:4]
        },
        rules=[{**rule, "resources": rng.sample(SIDS, 2)}],
        datacenter={"crs": {"ha": "dynamic", "ha-rebalance-on-start": 1, "ha-auto-rebalance": 1}},
        boot=False,
    )
    manager = {
        "timestamp": rng.choice([-5, 10**12]),
        "node_status": {node: rng.choice(get_args(NodeState)) for node in rng.sample(NODES, 3)},
        "node_request": {rng.choice(NODES): {"maintenance": rng.choice([1, [], "x"])}},
        "service_status": {sid: random_service(rng, sid) for sid in SIDS},
        "disarm": rng.choice([None, None, None, {"mode": "freeze"}, {"mode": "ignore"}]),
    }
    cluster.manager = parse_manager_status(json.dumps(manager).encode())
    for node in NODES:
        agent = {
            "state": rng.choice(get_args(AgentState)),
            "mode": rng.choice(get_args(AgentMode)),
            "results": {sid: {"exit_code": rng.randrange(-2, 10)} for sid in SIDS},
        }
        cluster.agents[node] = parse_agent_status(json.dumps(agent).encode())
    cluster.commands = [" ".join(rng.choices(WORDS + SIDS + NODES, k=rng.randrange(4))) for _ in range(10)]
    return cluster


@pytest.mark.parametrize("count", [10, pytest.param(200, marks=pytest.mark.long)])
def test_rounds_survive_inconsistent_state_files(count):
    for number in range(count):
        rng = random.Random(seed_of_run(1) + number)
        cluster, rounds = random_cluster(rng), []

        def limit(node, daemon, effect, rounds=rounds, number=number):
            if isinstance(effect, effects.ReadView):
                rounds.append(node)
                assert len(rounds) < MAX_ROUNDS, f"case {number} spins"

        cluster.intercept = limit
        cluster.do(*(f"power {node} on" for node in rng.sample(NODES[:3], rng.choice([2, 3]))), then=DURATION)
        assert cluster.manager.master_node is not None, f"case {number}"
        assert cluster.commands == [], f"case {number}"
        assert len(cluster.requested(effects.WriteManagerStatus)) < 60, f"case {number} does not come to rest"
