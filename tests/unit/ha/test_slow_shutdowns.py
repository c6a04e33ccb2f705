"""The HA engine and guests that do not shut down in time."""

import pytest

from quorate.config.availability.ha_state import MOVING, ExitCode
from quorate.ha import progress
from quorate.ha.engine import effects
from quorate.ha.engine.crm import Crm
from quorate.ha.engine.policy import CLASSIC
from tests.support.ha_engine import Harness

SLOW = "the guest has not shut down"


@pytest.fixture
def jobs(monkeypatch):
    """Make running guests ignore every shutdown, and return the jobs that have asked for one."""
    guests, asked = type(Harness({}, boot=False).guests), []
    run = guests.run

    def run_slowly(self, job, node, record):
        if (job.sid, node) not in self.running or job.state == "started" or job.timeout == 0 or not job.uid:
            return run(self, job, node, record)
        asked.extend([job] * (not job.waited))
        if job.state in MOVING:
            return effects.FinishedJob(job, ExitCode.FAILED, "a move or a drain does not kill it")
        return effects.FinishedJob(job, ExitCode.TRY_AGAIN, SLOW)

    monkeypatch.setattr(guests, "run", run_slowly)
    return asked


def stopping(kind=Harness):
    cluster = kind({"vm:101": "node2"})
    cluster.advance(30)
    cluster.do("service vm:101 stopped", then=60)
    assert (cluster.service("vm:101").state, cluster.runs_on("vm:101")) == ("request_stop", "node2")
    return cluster


def test_stop_says_what_it_waits_for_and_asks_again_after_ten_minutes(jobs):
    cluster = stopping()
    assert (cluster.service("vm:101").reason, len(jobs)) == (SLOW, 1)
    seen = progress.Observation(
        now=cluster.manager.timestamp,
        config=cluster.config,
        manager=cluster.manager,
        agents=cluster.agents,
        guests={"vm:101"},
    )
    assert progress.resource_settled(seen, "vm:101").result == "failed"
    cluster.advance(600)
    assert len(jobs) == 2
    cluster.guests.running.clear()
    cluster.advance(12)
    assert cluster.service("vm:101").state == "stopped"


def test_master_of_proxmox_keeps_waiting_too(jobs):
    class Mixed(Harness):
        def start_crm(self, node):
            node.crm = Crm(node.name, CLASSIC, lambda: f"uid{next(self._uids)}")

    cluster = stopping(Mixed)
    cluster.guests.running.clear()
    cluster.advance(30)
    assert cluster.service("vm:101").state == "stopped"


def test_hard_stop_ends_the_wait(jobs):
    cluster = stopping()
    cluster.queue("stop vm:101 0")
    assert (cluster.service("vm:101").state, cluster.runs_on("vm:101")) == ("stopped", None)


def test_start_ends_the_wait_without_a_restart(jobs):
    cluster = stopping()
    cluster.do("service vm:101 started")
    assert (cluster.service("vm:101").state, len(cluster.times("start"))) == ("started", 1)


def test_guest_that_was_started_past_ha_gets_the_watchdog_back_while_it_runs(jobs):
    cluster = Harness({"vm:101": {"node": "node2", "state": "stopped"}})
    cluster.guests.running.add(("vm:101", "node2"))
    cluster.advance(30)
    assert cluster.service("vm:101").state == "request_stop"


def test_shutdown_of_the_node_does_not_wait_for_ever(jobs):
    cluster = stopping()
    cluster.do("shutdown node2", then=30)
    assert cluster.times("stop", "vm:101", "ok")


def test_slow_container_is_not_shut_down_again_and_again_for_its_failback(jobs):
    home = {"id": "home", "type": "node-affinity", "resources": ["ct:101"], "nodes": {"node1": 0}}
    cluster = Harness({"ct:101": "node2"}, rules=[home])
    cluster.advance(1500)
    assert (len(jobs), cluster.runs_on("ct:101")) == (1, "node2")
    assert "ha-manager relocate ct:101 node1" in cluster.service("ct:101").reason
    cluster.queue("enable-node-maintenance node2", then=1500)
    assert len(jobs) == 2
