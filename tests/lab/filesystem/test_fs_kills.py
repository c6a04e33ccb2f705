"""Every pmxcfs of a cluster is killed at once, again and again: what was acknowledged is there, and a lock
that somebody holds is not given to another."""

import hashlib
import os
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.lab.conftest import STEADY_TOKEN
from tests.lab.filesystem.support_fs import (
    PVE,
    agents,
    file_system_cluster,
    pmxcfs_pid,
    wait_converged,
    wait_ready,
)
from tests.lab.filesystem.support_node_acks import BURST, PERIOD, content
from tests.support.filesystem.restarts import (
    KILLED,
    REPLACED,
    all_numbers,
    wait_restarted,
    writing,
)

KILLS = int(os.environ.get("QUORATE_TEST_KILLS", "4"))
"""On each kind of cluster; a kill takes two to ten seconds."""
LOCKS = f"{PVE}/priv/lock"


@pytest.fixture(scope="module", params=[1, 3], ids=["one", "three"])
def cluster(laboratories, request):
    with file_system_cluster(laboratories, nodes=request.param, token=STEADY_TOKEN) as lab:
        yield lab


def kill_all(nodes, just_before) -> None:
    before = {node.name: pmxcfs_pid(node) for node in nodes}
    for node in nodes:
        node.systemctl("reset-failed", "pve-cluster")  # systemd gives up after five within ten seconds
    with ThreadPoolExecutor(len(nodes)) as pool:
        list(pool.map(lambda node: node.is_on, nodes))  # its threads are there
        just_before()
        list(pool.map(lambda node: node.run(["kill", "-KILL", str(before[node.name])]), nodes))
    for node in nodes:
        wait_restarted(node, before[node.name])


def missing(node, directory, numbers) -> list[str]:
    """Of the files that were acknowledged, those that are gone or have another content."""
    with agents([node]) as (agent,):
        agent.barrier()
        found = agent.call("walk", directory)
    return [
        f"{name}-{number}"
        for name, its in numbers.items()
        for number in its
        if found.get(f"{name}-{number}", [None])[-1] != hashlib.sha256(content(name, number)).hexdigest()
    ]


@pytest.mark.timeout(300 + 20 * KILLS)
def test_nothing_acknowledged_is_lost_and_no_lock_given_twice(cluster, allow_warnings) -> None:
    allow_warnings(KILLED)
    allow_warnings(REPLACED)  # a file that was under way on one node alone
    nodes = cluster.nodes
    with agents(nodes[:1]) as (agent,):
        for directory in (f"{PVE}/priv", LOCKS):
            if not agent.call("exists", directory):
                agent.call("mkdir", directory)
    for kill in range(KILLS):
        holder, other = (nodes[(kill + place) % len(nodes)] for place in (0, 1))
        directory = f"{PVE}/kill-{kill}"
        with agents([holder]) as (agent,):
            agent.call("mkdir", directory)
            with writing(nodes, directory) as writers:
                for writer in writers.values():
                    writer.wait_more()

                def lock() -> None:
                    """In the middle of a burst of writes, and some milliseconds old when the daemons die."""
                    time.sleep(PERIOD - time.time() % PERIOD + BURST / 4)
                    agent.call("mkdir", f"{LOCKS}/{kill}")  # noqa: B023 - called at once

                kill_all(nodes, lock)
                wait_ready(nodes)
        assert missing(other, directory, all_numbers(writers)) == [], f"after kill {kill}"
        with agents([other]) as (agent,):
            assert agent.error("mkdir", f"{LOCKS}/{kill}") == "EEXIST", f"after kill {kill}"
        wait_ready(nodes)
        other.run(["rm", "-r", directory])
    assert len(wait_converged(nodes).tree().lookup(b"priv/lock").children) == KILLS
