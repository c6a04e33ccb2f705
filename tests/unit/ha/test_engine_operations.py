"""Production behaviour of CRM and LRM in daily operation: commands, jobs, shutdowns and changed inputs."""

from dataclasses import replace
from itertools import pairwise

import pytest

from quorate.config.availability.ha_state import ExitCode
from quorate.ha.engine import effects
from quorate.ha.engine.effects import StartupOrder
from tests.support.ha_engine import Harness, failing

SPREAD = {"vm:101": "node1", "vm:102": "node2", "vm:103": "node3"}
FREEZE_FOR_TWO_MINUTES = {"ha": {"shutdown_policy": "freeze", "freeze-timeout": 2}}


def policy(name):
    return {"ha": {"shutdown_policy": name}}


def node_rule(sid, nodes, strict=0):
    return [{"id": "rr", "type": "node-affinity", "resources": [sid], "nodes": nodes, "strict": strict}]


def test_command_begins_within_a_second_and_leaves_its_outcome():
    cluster = Harness({"vm:101": "node1"})
    outcome = cluster.queue("migrate vm:101 node2", then=1)
    assert len(cluster.times("move")) == 1
    assert (outcome.serial, outcome.line, outcome.outcome) == (1, "migrate vm:101 node2", "accepted")
    assert cluster.commands == cluster.manager.applied == []


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("dance", "unknown command"),
        ("stop vm:101 soon", "wrong arguments"),
        ("stop vm:101 " + "9" * 5000, "wrong arguments"),
        ("migrate vm:101", "wrong arguments"),
        ("disarm-ha \x00", "wrong arguments"),
        ("migrate vm:999 node2", "no such service"),
        ("migrate vm:101 nowhere", "not online"),
        ("migrate vm:101 node3", "strict rule 'rr'"),
        ("enable-node-maintenance nowhere", "not online"),
    ],
    ids=lambda value: ascii(value[:25]),
)
def test_bad_command_is_refused_with_its_reason(line, reason):
    cluster = Harness(SPREAD, rules=node_rule("vm:101", {"node1": 0, "node2": 0}, strict=1))
    outcome = cluster.queue("", line)
    assert outcome.outcome == "refused"
    assert reason in outcome.reason
    assert cluster.commands == []
    assert "nowhere" not in cluster.manager.node_status


def test_commands_are_applied_once_while_the_queue_is_locked_even_by_the_next_master():
    cluster = Harness(SPREAD)
    cluster.intercept = failing(effects.RemoveCommands)
    cluster.queue("migrate vm:102 node3")
    cluster.do("crm node1 stop")
    cluster.queue("migrate vm:103 node1")
    cluster.intercept = failing(())
    cluster.advance(2)
    assert [outcome.outcome for outcome in cluster.manager.commands] == ["accepted", "accepted"]
    assert cluster.commands == []


def test_command_stays_queued_until_the_status_is_written():
    cluster = Harness(SPREAD)
    cluster.intercept = failing(effects.WriteManagerStatus)
    cluster.do("service vm:102 migrate node3")
    assert cluster.commands == ["migrate vm:102 node3"]
    cluster.intercept = failing(())
    cluster.do("power node1 off", then=130)
    assert cluster.runs_on("vm:102") == "node3"


def test_flood_of_commands_is_worked_off():
    cluster = Harness(SPREAD)
    assert cluster.queue(*["arm-ha"] * 1200).serial == 1200
    cluster.advance(620)
    assert [outcome.serial for outcome in cluster.manager.commands] == [1200]


def test_second_opponent_is_refused_on_the_node_that_the_first_is_heading_for():
    rule = {
        "id": "rr",
        "type": "resource-affinity",
        "resources": ["vm:101", "vm:102"],
        "affinity": "negative",
    }
    cluster = Harness(SPREAD, rules=[rule])
    assert cluster.queue("migrate vm:101 node3", "migrate vm:102 node3").outcome == "refused"


def test_stop_command_waits_for_the_config_lock_and_keeps_its_timeout():
    cluster = Harness(SPREAD)
    cluster.intercept = failing(effects.RequestStopped)
    cluster.queue("stop vm:102 7")
    assert "cannot record the stop request" in cluster.service("vm:102").reason
    cluster.intercept = failing(())
    cluster.advance(2)
    assert len(cluster.times("stop", "vm:102", "ok", 7)) == 1
    assert cluster.config.resources["vm:102"].state == "stopped"


def test_stop_command_during_a_move_is_not_lost():
    cluster = Harness(SPREAD)
    cluster.slow = lambda job: job.state == "migrate"
    cluster.queue("migrate vm:102 node3")
    cluster.queue("stop vm:102 0")
    cluster.finish_jobs()
    assert (cluster.service("vm:102").state, cluster.service("vm:102").node) == ("stopped", "node3")


def test_start_retries_pause_longer_each_time_and_show_the_failure():
    cluster = Harness({"fa:190": {"node": "node1", "max_restart": 3, "max_relocate": 0}})
    assert "simulated failure; retry 2 of 3" in cluster.service("fa:190").reason
    cluster.advance(100)
    assert [round(later - earlier, -1) for earlier, later in pairwise(cluster.times("start"))] == [10, 30, 60]
    assert cluster.service("fa:190").state == "error"
    assert "simulated failure (tried on node1)" in cluster.service("fa:190").reason
    reason = cluster.service("fa:190").reason
    cluster.do("crm node1 stop")
    assert cluster.service("fa:190").reason == reason


def test_failing_failback_is_retried_with_growing_pauses():
    cluster = Harness({"fa:109": "node1"}, rules=node_rule("fa:109", {"node2": 1}))
    cluster.advance(250)
    assert [round(later - earlier, -1) for earlier, later in pairwise(cluster.times("move"))] == [30, 60, 120]
    assert (
        cluster.service("fa:109").reason
        == "the move to node 'node2' failed: simulated failure; HA tries to move it again after a pause"
    )
    assert cluster.runs_on("fa:109") == "node1"


def test_guest_that_is_blocked_on_its_preferred_node_stays():
    cluster = Harness({"vm:101": "node1"}, rules=node_rule("vm:101", {"node2": 2, "node1": 1}), boot=False)
    cluster.blockers = {"vm:101": {"node2": "a device is missing"}}
    cluster.do(*(f"power node{n} on" for n in (1, 2, 3)), then=60)
    assert cluster.times("move") == []
    assert len(cluster.requested(effects.ReadBlockers)) <= 7


def test_guest_does_not_start_while_no_node_of_its_strict_rule_is_online():
    services = {"vm:101": {"node": "node1", "state": "stopped"}}
    cluster = Harness(services, rules=node_rule("vm:101", {"node3": 0}, strict=1))
    cluster.do("power node3 off")
    cluster.do("service vm:101 started", then=30)
    assert (cluster.service("vm:101").state, cluster.runs_on("vm:101")) == ("stopped", None)
    assert "strict rule 'rr'" in cluster.service("vm:101").reason
    cluster.do("power node3 on", then=15)
    assert cluster.runs_on("vm:101") == "node3"
    assert len(cluster.times("start")) == 1


def test_hanging_moves_use_their_own_slots():
    cluster = Harness({f"vm:{n}": "node1" for n in range(101, 108)})
    cluster.slow = lambda job: job.state == "migrate"
    cluster.queue(*(f"migrate vm:{n} node2" for n in range(101, 107)), "stop vm:107 0")
    assert len(cluster.held_jobs) == 4
    assert cluster.runs_on("vm:107") is None


def test_guests_start_in_their_startup_order_and_stop_in_reverse():
    orders = {"vm:101": StartupOrder(order=2, down=300), "vm:103": StartupOrder(order=1)}
    cluster = Harness(dict.fromkeys(SPREAD, "node3"), boot=False)
    cluster.intercept = lambda node, daemon, effect: orders if effect == effects.ReadStartupOrder() else None
    cluster.do(*(f"power node{n} on" for n in (1, 2, 3)))
    assert [e.decision[1] for e in cluster.events if e.decision[:1] == ("start",)] == [
        "vm:103",
        "vm:101",
        "vm:102",
    ]
    cluster.slow = lambda job: True
    cluster.do("shutdown node3")
    for expected in ("vm:102", None), ("vm:101", 300), ("vm:103", None):
        assert [(job.sid, job.timeout) for _, job in cluster.held_jobs] == [expected]
        cluster.finish_jobs()
    assert not cluster.nodes["node3"].power


def test_restart_of_the_lrm_leaves_guests_running_and_waits_for_a_move():
    cluster = Harness({"vm:102": "node3", "vm:103": "node3"})
    cluster.slow = lambda job: job.state == "migrate"
    cluster.queue("migrate vm:102 node2")
    cluster.do("restart-lrm node3", "restart-lrm node2", then=100)
    assert cluster.times("lrm", "active", "exit") == []
    cluster.finish_jobs()
    assert len(cluster.times("lrm", "active", "exit")) == 2
    assert (cluster.runs_on("vm:102"), cluster.runs_on("vm:103")) == ("node2", "node3")
    assert cluster.times("stop") == cluster.resets() == []


def test_restart_of_the_lrm_in_maintenance_thaws_the_guest_that_could_not_leave():
    cluster = Harness(SPREAD, rules=node_rule("vm:103", {"node3": 0}, strict=1))
    cluster.do("crm node3 enable-node-maintenance")
    cluster.do("restart-lrm node3", then=15)
    assert cluster.service("vm:103").state == "started"
    assert "no node fits" in cluster.service("vm:103").reason
    assert cluster.manager.node_status["node3"] == "maintenance"


def test_reboot_without_a_master_ends_after_a_minute():
    cluster = Harness(SPREAD)
    cluster.do(*(f"crm node{n} stop" for n in (1, 2, 3)))
    cluster.do("reboot node3", then=65)
    assert len(cluster.times("power", "off", "reboot")) == 1


def test_shutdown_without_quorum_stops_the_guests_instead_of_a_reset():
    cluster = Harness(SPREAD)
    cluster.do("network node3 off")
    cluster.do("shutdown node3", then=130)
    assert cluster.resets() == []
    assert cluster.runs_on("vm:103") is not None


def test_guest_that_cannot_be_killed_leaves_the_watchdog_armed():
    cluster = Harness({"fa:1001": "node3"})
    cluster.do("shutdown node3")
    assert [event.decision[3] for event in cluster.events if event.decision[:1] == ("stop",)] == [None, 0]
    assert cluster.requested(effects.CloseWatchdog, "node3", "lrm") == []
    assert "could not stop fa:1001" in cluster.requested(effects.ExpectReset)[-1][1].reason


def test_policy_migrate_stops_what_cannot_leave_after_ten_minutes():
    services = {"vm:102": "node3", "vm:103": "node3"}
    cluster = Harness(
        services, rules=node_rule("vm:103", {"node3": 0}, strict=1), datacenter=policy("migrate")
    )
    cluster.do("shutdown node3", then=590)
    assert (cluster.runs_on("vm:102"), cluster.runs_on("vm:103")) == ("node1", "node3")
    cluster.advance(20)
    assert len(cluster.times("stop", "vm:103", "ok")) == len(cluster.times("power", "off", "shutdown")) == 1


def test_policy_migrate_does_not_interrupt_a_long_move():
    cluster = Harness({"vm:103": "node3"}, datacenter=policy("migrate"))
    cluster.slow = lambda job: job.state == "migrate"
    cluster.do("shutdown node3", then=700)
    cluster.finish_jobs()
    assert cluster.times("stop") == []
    assert not cluster.nodes["node3"].power


def test_frozen_services_of_an_absent_node_warn_after_ten_minutes():
    cluster = Harness({"vm:103": "node3"}, datacenter=policy("freeze"))
    cluster.do("shutdown node3", then=610)
    assert cluster.service("vm:103").reason.startswith("WARNING")
    cluster.do("confirm-off node3")
    assert cluster.runs_on("vm:103") == "node1"


def test_freeze_timeout_recovers_guests_that_their_lrm_stopped():
    cluster = Harness({"vm:103": "node3"}, datacenter=FREEZE_FOR_TWO_MINUTES)
    cluster.do("shutdown node3", then=110)
    assert cluster.service("vm:103").until == pytest.approx(150, abs=2)
    cluster.advance(20)
    assert cluster.runs_on("vm:103") == "node1"


def test_freeze_timeout_does_not_apply_to_guests_that_may_still_run():
    cluster = Harness({"vm:103": "node3"}, datacenter=FREEZE_FOR_TWO_MINUTES)
    cluster.nodes["node3"].lrm.request_stop("restart")
    cluster.advance(10)
    cluster.do("network node3 off", then=300)
    assert (cluster.service("vm:103").state, cluster.runs_on("vm:103")) == ("freeze", "node3")


def test_freeze_timeout_does_not_apply_to_a_guest_added_after_the_lrm_left():
    cluster = Harness({"vm:103": "node3"}, datacenter=FREEZE_FOR_TWO_MINUTES)
    cluster.nodes["node3"].lrm.request_stop("reboot")
    cluster.advance(10)
    cluster.do("service vm:104 add node3 started 1")
    cluster.do("network node3 off", then=300)
    assert (cluster.runs_on("vm:103"), cluster.runs_on("vm:104")) == ("node1", "node3")


def test_disarming_waits_for_a_move_that_has_not_begun():
    cluster = Harness({"vm:101": "node1"})
    cluster.do("skip-round lrm 1", "service vm:101 migrate node2")
    cluster.do("crm node1 disarm-ha freeze", then=25)
    assert (cluster.manager.disarm.state, cluster.service("vm:101").node) == ("disarmed", "node2")


def test_set_aside_service_is_left_as_it_is():
    cluster = Harness(SPREAD)
    cluster.set_aside("vm:102", "vm:103")
    cluster.guests.running.remove(("vm:102", "node2"))
    cluster.do("service vm:103 stopped", "crm node3 enable-node-maintenance", then=30)
    cluster.do("restart-lrm node3", then=30)
    assert cluster.queue("migrate vm:103 node1").outcome == "refused"
    assert (cluster.runs_on("vm:102"), cluster.runs_on("vm:103")) == (None, "node3")
    assert cluster.service("vm:103").reason == "set aside: resources.cfg, line 3: unknown key 'stat'"
    cluster.set_aside()
    cluster.advance(12)
    assert (cluster.runs_on("vm:102"), cluster.runs_on("vm:103")) == ("node2", None)


def test_set_aside_service_waits_in_recovery():
    cluster = Harness(SPREAD)
    cluster.set_aside("vm:103")
    cluster.do("power node3 off", then=200)
    assert cluster.service("vm:103").state == "recovery"
    cluster.set_aside()
    cluster.advance(2)
    assert cluster.runs_on("vm:103") is not None


def test_new_set_aside_resource_is_neither_started_nor_stopped():
    cluster = Harness(SPREAD)
    cluster.set_aside("vm:104")
    cluster.do("service vm:104 add node1 stopped 1", then=30)
    assert cluster.runs_on("vm:104") == "node1"
    assert cluster.service("vm:104").reason.startswith("set aside")


def test_service_follows_its_renamed_node():
    cluster = Harness(SPREAD, rules=node_rule("vm:103", {"node3": 0, "new": 0}, strict=1))
    cluster.do("crm node3 enable-node-maintenance")
    cluster.do("shutdown node3")
    cluster.nodes["new"] = replace(cluster.nodes.pop("node3"), name="new")
    cluster.guests.owners["vm:103"] = "new"
    cluster.do("power new on", then=5)
    assert cluster.runs_on("vm:103") == "new"
    assert "node3" not in {*cluster.manager.node_status, *cluster.manager.node_request}
    assert cluster.times("fenced") == []


def test_config_taken_from_an_unreachable_node_does_not_start_before_the_fence():
    cluster = Harness(SPREAD)
    cluster.do("network node3 off", "service vm:103 manual-migrate node2", then=130)
    assert cluster.runs_on("vm:103") == "node2"


def test_guests_of_a_removed_dead_node_are_recovered():
    cluster = Harness(SPREAD)
    cluster.do("power node3 off")
    del cluster.nodes["node3"]
    cluster.advance(130)
    assert cluster.runs_on("vm:103") is not None
    assert "node3" not in cluster.manager.node_status


def test_resource_without_guest_is_not_tracked():
    cluster = Harness(SPREAD)
    del cluster.guests.owners["vm:103"]
    cluster.advance(30)
    assert sorted(cluster.manager.service_status) == ["vm:101", "vm:102"]


def test_extra_rounds_do_not_count_towards_idleness_or_group_conversion():
    groups = [{"id": "gg", "nodes": {"node1": 0}}]
    cluster = Harness({"vm:101": {"node": "node1", "group": "gg"}}, groups=groups)
    cluster.do("service vm:101 delete", then=0)
    for _ in range(120):
        cluster.do("pve-manager-version node1 set 9.1.0", then=0.5)
    assert cluster.times("groups") == [20, 80]
    assert (cluster.nodes["node1"].crm.state, cluster.nodes["node1"].lrm.state) == ("master", "active")
    cluster.advance(870)
    assert (cluster.locks, cluster.nodes["node1"].watchdogs) == ({}, {})


@pytest.mark.parametrize("was_tried", [False, True])
def test_waiting_for_storage_is_shown_and_uses_up_no_attempt(monkeypatch, was_tried):
    cluster = Harness({"vm:101": "node1"})
    cluster.do("service vm:101 stopped", then=30)
    run, waits = cluster.guests.run, []

    def run_without_storage(job, node, record):
        if job.state == "started" and cluster.now < 900:
            waits.append(job.waited)
            return effects.FinishedJob(
                job, ExitCode.TRY_AGAIN, "waiting for storage 'vms': no monitor", was_tried
            )
        return run(job, node, record)

    monkeypatch.setattr(type(cluster.guests), "run", lambda _, *arguments: run_without_storage(*arguments))
    cluster.do("service vm:101 started", then=600)
    service = cluster.manager.service_status["vm:101"]
    assert (service.state, service.node) == ("started", "node1")
    assert "waiting for storage 'vms'" in service.reason
    pauses = [round(later - earlier) for earlier, later in pairwise(waits[1:])]
    assert min(pauses) >= 10
    assert pauses[-1] > 100 if was_tried else max(pauses) <= 11
    cluster.advance(320 + 300 * was_tried)
    assert cluster.runs_on("vm:101") == "node1"
    assert cluster.manager.service_status["vm:101"].reason is None
