"""Two nodes whose daemons are killed in turn while Corosync keeps running, and leases between the two."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from lab import Lab, Node, wait_for
from lab.cluster import wait_mounted, wait_writable
from lab.guests.checking_vm import PYTHON
from tests.lab.conftest import STEADY_TOKEN
from tests.lab.filesystem.support_fs import PVE, agents, file_system_cluster, wait_converged, wait_ready

KILLED = r"pve-cluster\.service: (Main process exited, code=killed|Failed with result 'signal')"
READ_ONLY = r"/etc/pve is read-only: pmxcfs does not run on n1, whose votes make the quorum"
OVERRIDDEN = r"made writable by the administrator without the copy of n1"
OUTLIVED = "/run/pve-cluster/outlived-nodes"
AWAITED = "from quorate.cfs.client import *; print(Cfs(Settings()).awaited_copies())"
LEASE = """
import sys
from quorate.base.settings import Settings
from quorate.cfs.client import Cfs
from quorate.cfs.lease import Lease, break_lock, lock_identity
cfs = Cfs(Settings())
lease = Lease(cfs, "test")
for line in sys.stdin:
    print(eval(line), flush=True)
"""


@pytest.fixture(scope="module")
def pair(laboratories: Any) -> Iterator[Lab]:
    with file_system_cluster(laboratories, nodes=2, token=STEADY_TOKEN) as lab:
        for node in lab.nodes:
            node.run(["mkdir", "-p", "/etc/systemd/system/pve-cluster.service.d"])
            node.write_file("/etc/systemd/system/pve-cluster.service.d/test.conf", "[Service]\nRestart=no\n")
            node.systemctl("daemon-reload")
        yield lab


def kill(node: Node) -> None:
    node.systemctl("kill", "--signal=KILL", "--kill-whom=main", "pve-cluster")
    wait_for(lambda: "pve-cluster.service" in node.failed_units(), timeout=30, what="pmxcfs to be dead")


def start(node: Node) -> None:
    node.systemctl("start", "pve-cluster")
    wait_mounted(node)


def test_killing_daemons_in_turn_loses_nothing_and_the_override_works(pair: Lab, allow_warnings: Any) -> None:
    for pattern in (KILLED, READ_ONLY, OVERRIDDEN):
        allow_warnings(pattern)
    n1, n2 = pair.nodes
    kill(n2)
    n1.run(["mkdir", f"{PVE}/alone"])
    kill(n1)
    start(n2)
    wait_for(lambda: '"quorate": 1' in n2.read_file(f"{PVE}/.members"), timeout=30, what="quorum")
    with agents([n2]) as (agent,):
        errors = [agent.error("mkdir", f"{PVE}/other{number}") for number in range(4)]
    start(n1)
    wait_ready(pair.nodes)
    assert wait_converged(pair.nodes).tree().lookup(b"alone") is not None
    assert errors == ["EACCES"] * 4

    kill(n1)
    n2.systemctl("restart", "pve-cluster")
    wait_for(lambda: n2.python(AWAITED).strip() == "['n1']", timeout=60, what="n2 to report the missing copy")
    assert n2.run(["stat", "-c", "%a", f"{PVE}/alone"]).stdout.strip() == "555"
    n2.run(["pvecm", "expected", "1"])
    wait_writable(n2)
    start(n1)
    wait_ready(pair.nodes)


def test_lease_is_exclusive_between_nodes_and_survives_a_restart(pair: Lab) -> None:
    n1, n2 = pair.nodes
    argv = [PYTHON, "-c", LEASE]
    with n1.start_process(argv) as one, n2.start_process(argv) as two:

        def evaluate(process: Any, expression: str) -> str:
            print(expression, file=process.stdin, flush=True)
            return process.stdout.readline().strip()

        assert evaluate(two, "lease.acquire(), lease.error") == "(True, None)"
        assert evaluate(one, "lease.acquire()") == "False"
        n2.systemctl("restart", "pve-cluster")
        wait_ready(pair.nodes)
        assert evaluate(one, "(before := lock_identity(cfs, 'test')).holder") == "2"
        assert evaluate(two, "lease.acquire(), lease.error") == "(True, None)"
        assert evaluate(one, "break_lock(cfs, 'test', before)") == "False"
        assert evaluate(one, "break_lock(cfs, 'test', lock_identity(cfs, 'test'))") == "True"
        assert evaluate(one, "lease.acquire(), lease.error") == "(True, None)"
        assert evaluate(two, "lease.acquire(), lease.release()") == "(False, None)"
        assert evaluate(one, "lease.acquire(), lease.release(), lease.error") == "(True, None, None)"
        wait_for(lambda: evaluate(two, "lease.acquire()") == "True", timeout=30, what="the released lock")


@pytest.mark.long
def test_with_a_tie_breaker_only_the_daemon_that_died_last_is_writable(
    pair: Lab, allow_warnings: Any
) -> None:
    for pattern in (KILLED, READ_ONLY):
        allow_warnings(pattern)
    n1, n2 = pair.nodes
    for node in pair.nodes:
        node.run(["corosync-cmapctl", "-s", "quorum.two_node", "u8", "1"])
        node.systemctl("restart", "pve-cluster")
        wait_ready(pair.nodes)
    kill(n2)
    wait_for(lambda: n1.run(["cat", OUTLIVED], check=False).stdout == "2", timeout=30, what="n1's record")
    kill(n1)
    start(n1)
    wait_writable(n1)
    kill(n1)
    start(n2)
    wait_for(lambda: n2.python(AWAITED).strip() == "['n1']", timeout=60, what="n2 to wait for n1")
    start(n1)
    wait_ready(pair.nodes)
    assert n1.run(["test", "-e", OUTLIVED], check=False).returncode == 1
