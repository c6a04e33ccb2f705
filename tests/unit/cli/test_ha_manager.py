"""``ha-manager`` on the files of a cluster. The test plays the master, on a virtual clock."""

import json
import re
import time
from functools import partial

import pytest

from quorate import tasks
from quorate.cli.commands.ha_manager import main as ha_manager
from quorate.cli.framework import root_commands
from quorate.cli.framework.known_names import KnownNames
from quorate.node.host import Host
from tests.unit.api.ha_world import HaWorld, running

MIGRATE = "migrate vm:100 n3"


class Steps:
    """A clock that runs the next step of the cluster whenever the command sleeps."""

    def __init__(self):
        self.now, self.steps = 0.0, []

    def monotonic(self):
        return self.now

    def sleep(self, seconds):
        self.now += 100
        if self.steps:
            self.steps.pop(0)()


@pytest.fixture
def world(tmp_path):
    world = HaWorld(tmp_path)
    world.write("ha/resources.cfg", "vm: 101\n\tstate stopped\n\tcomment db\n\nvm: 100\n")
    world.set_manager({"vm:100": running("n1"), "vm:101": {"state": "stopped", "node": "n2"}})
    for node in ("n1", "n2", "n3"):
        world.set_agent(node)
    return world


@pytest.fixture
def clock():
    return Steps()


@pytest.fixture
def run(world, clock, monkeypatch, capsys):
    monkeypatch.setattr(root_commands.os, "geteuid", lambda: 0)
    monkeypatch.setattr(tasks, "local_node", lambda: "n1")
    monkeypatch.setattr(ha_manager, "Host", partial(Host, clock=clock))

    def run(line):
        status = ha_manager.main(line.split(), world.settings)
        return status, *capsys.readouterr()

    return run


def outcome(line, result="accepted", serial=1, **more):
    return [{"serial": serial, "line": line, "time": 1, "outcome": result, **more}]


def test_status_of_a_healthy_cluster_has_only_the_original_lines(run):
    status, out, _ = run("status")
    assert status == 0
    assert [line.split(" (")[0] for line in out.splitlines()] == [
        *("quorum OK", "master n1", "fencing armed", "lrm n1", "lrm n2", "lrm n3"),
        *("service vm:100", "service vm:101"),
    ]
    head, state = run("status --verbose")[1].split("full cluster state:\n")
    assert "    can be reset: its LRM has armed the watchdog" in head
    assert json.loads(state)["manager_status"]["master_node"] == "n1"


def test_status_indents_explanations_below_their_entry(run, world):
    world.write("ha/resources.cfg", "vm: 100\n\nvm: 101\n\tstate stoped\n")
    world.set_manager({"vm:100": {"state": "recovery", "node": "n1", "reason": "no\x1bnode\nfits"}})
    lines = run("status")[1].splitlines()
    assert lines[-4:-1] == [
        "service vm:100 (n1, recovery)",
        "    no node fits",
        "service vm:101 (---, queued)",
    ]
    assert lines[-1].startswith("    set aside: ha/resources.cfg, line 4: invalid value 'stoped'")


def test_config_prints_the_keys_of_the_file(run):
    assert run("config") == (0, "vm:100\n\nvm:101\n\tcomment db\n\tstate stopped\n\n", "")
    assert run("config --type ct") == (0, "", "")


def test_config_reports_a_missing_group(run, world):
    world.write("ha/resources.cfg", "vm: 100\n\tgroup old\n")
    assert run("config")[1:] == (
        "vm:100\n\tgroup old\n\n",
        "error: property 'group' - group 'old' does not exist\n",
    )
    assert run("set 100 --delete group")[0] == 0
    assert world.config().set_aside == {}


def test_groups_are_edited_and_printed(run, world):
    world.write("ha/groups.cfg", "group: old\n\tnodes n1\n")
    for line in ("groupadd new --nodes n2:1,n3", "groupset new --restricted 1", "groupremove old"):
        assert run(line) == (0, "", "")
    assert run("groupconfig")[1] == "group: new\n\tnodes n2:1,n3\n\trestricted 1\n\n"


def test_rules_block_a_migration_and_show_conflicts(run, world):
    assert run("rules add resource-affinity apart --affinity negative --resources vm:100,vm:101")[0] == 0
    assert run("migrate 100 n2") == (
        255,
        "",
        (
            "cannot migrate resource 'vm:100' to node 'n2':\n\n"
            "- resource 'vm:101' on target node 'n2' in negative affinity with resource 'vm:100'\n"
        ),
    )
    assert run("rules set resource-affinity apart --affinity positive")[0] == 0
    assert run("crm-command relocate 100 n3")[1] == (
        "also relocate resource 'vm:101' in positive affinity with resource 'vm:100' to target node 'n3'\n"
    )
    assert run("remove 101")[0] == 0
    _, out, err = run("rules config --noborder")
    assert out.split() == [
        *("enabled", "state", "rule", "type", "resources", "comment"),
        *("1", "ignored", "(conflicts)", "apart", "resource-affinity", "vm:100"),
    ]
    assert "less than two resources" in err
    assert json.loads(run("rules list --output-format json")[1])[0]["rule"] == "apart"
    assert run("rules remove apart") == (0, "", "")


def test_add_warns_once_the_dormant_lrm_reports_its_missing_watchdog(run, world, clock):
    world.set_members(n1=True)
    world.write("nodes/n1/lrm_status", "")
    clock.steps = [lambda: world.set_agent("n1", "wait_for_agent_lock", unavailable="no device")]
    status, _, err = run("add 102")
    assert (status, "ct:102" in world.config().resources) == (0, True)
    assert "warning: HA cannot start, stop or protect ct:102 on node 'n1': no device" in err


def test_unknown_vmid_is_refused(run):
    assert run("add 999") == (255, "", "unable to detect SID from VMID - VM/CT 999 does not exist\n")


def test_wait_follows_a_migration_that_outlasts_the_timeout(run, world, clock):
    moving = {"state": "migrate", "node": "n1", "target": "n3"}
    clock.steps = [
        *[lambda: world.set_manager({"vm:100": moving}, commands=outcome(MIGRATE))] * 5,
        lambda: world.set_manager({"vm:100": {"state": "started", "node": "n3"}}),
        lambda: world.set_manager({"vm:100": running("n3")}),
    ]
    status, out, _ = run("migrate 100 n3 --wait")
    assert (status, out.splitlines()) == (
        0,
        [
            "waiting for the HA master",
            "vm:100: migrate from n1 to n3",
            "vm:100: starting on n3",
            "vm:100: started on n3",
        ],
    )


def test_wait_fails_with_the_masters_refusal_and_ignores_an_earlier_outcome(run, world, clock):
    earlier = outcome(MIGRATE, "refused", reason="old")
    world.set_manager({"vm:100": running("n1")}, commands=earlier)
    later = outcome(MIGRATE, "refused", serial=2, reason="n3 has no watchdog")
    clock.steps = [lambda: world.set_manager({"vm:100": running("n1")}, commands=earlier + later)]
    status, _, err = run("migrate 100 n3 --wait")
    assert (status, err) == (255, f"the HA master refused '{MIGRATE}': n3 has no watchdog\n")


@pytest.mark.parametrize(
    ("service", "message"),
    [
        (running("n1"), "vm:100 is not on node 'n3'"),
        ({"state": "error", "node": "n1", "reason": "the start failed"}, "error on n1 (the start failed)"),
        ({"state": "freeze", "node": "n1"}, "no progress for 180 s: vm:100: freeze on n1"),
    ],
)
def test_wait_fails_if_the_guest_does_not_arrive(run, world, clock, service, message):
    clock.steps = [lambda: world.set_manager({"vm:100": service}, commands=outcome(MIGRATE))]
    status, _, err = run("migrate 100 n3 --wait")
    assert status == 255
    assert message in err


def test_wait_works_with_a_master_that_records_no_outcome(run, world, clock):
    stopped = {"vm:100": {"state": "stopped", "node": "n1"}}
    clock.steps = [
        lambda: world.write("ha/crm_commands", ""),
        lambda: world.set_manager(stopped, timestamp=int(time.time()) + 5),
    ]
    status, out, _ = run("crm-command stop 100 30 --wait --wait-timeout 1000")
    assert (status, out.splitlines()[-1]) == (0, "vm:100: stopped on n1")


def test_wait_for_maintenance_names_the_guest_that_cannot_leave(run, world, clock):
    stuck = {"vm:100": {**running("n1"), "reason": "no other node fits"}}
    commands = outcome("enable-node-maintenance n1")
    clock.steps = [lambda: world.set_manager(stuck, commands=commands, node_status={"n1": "maintenance"})]
    status, _, err = run("crm-command node-maintenance enable n1 --wait")
    assert status == 255
    assert "vm:100: started on n1 (no other node fits)" in err


def test_wait_gives_up_on_a_move_that_keeps_failing(run, world, clock):
    state = {"commands": outcome("enable-node-maintenance n1"), "node_status": {"n1": "maintenance"}}
    moving = {"vm:100": {"state": "migrate", "node": "n1", "target": "n3"}}
    failed = {"vm:100": {**running("n1"), "reason": "the move failed", "until": int(time.time()) + 1000}}
    clock.steps = [partial(world.set_manager, services, **state) for services in (moving, failed)] * 20
    status, _, err = run("crm-command node-maintenance enable n1 --wait")
    assert (status, "no progress" in err, len(clock.steps) > 30) == (255, True, True)


def test_wait_after_a_repair_ends_when_the_master_manages_the_resource_again(run, world, clock):
    world.write("ha/resources.cfg", "vm: 100\n\tstate stoped\n")
    world.set_manager({"vm:100": {**running("n1"), "reason": "set aside: ha/resources.cfg, line 2"}})
    clock.steps = [lambda: world.set_manager({"vm:100": running("n1")})]
    status, out, _ = run("set 100 --state started --wait")
    assert (status, out.splitlines()[-1]) == (0, "vm:100: started on n1")


def test_completion_offers_resources_and_nodes(world):
    def complete(line):
        return ha_manager.build_tree(world.settings).completions(line, len(line), KnownNames(world.settings))

    assert complete("ha-manager set ") == ["vm:100", "vm:101"]
    assert complete("ha-manager migrate vm:100 ") == ["n1", "n2", "n3"]
    assert complete("ha-manager crm-command disarm-ha ") == ["freeze", "ignore"]


def test_status_lists_the_commands_that_the_master_has_not_applied(run, world):
    for line in ("crm-command stop 100 0", "crm-command node-maintenance enable n2"):
        assert run(line)[0] == 0
    out = run("status")[1]
    assert "'enable-node-maintenance n2' is queued" in out.partition("lrm n1")[0]
    assert "'stop vm:100 0' is queued" in out.partition("service vm:100 (n1, started)\n")[2].splitlines()[0]
    assert run("set 100 --state started")[0] == 0
    assert "vm:100" not in run("status")[1].replace("service vm:100", "")
    world.set_manager({"vm:100": running("n1")}, applied=world.read("ha/crm_commands").splitlines())
    assert "is queued" not in run("status")[1]


@pytest.mark.parametrize(
    ("command", "file", "text"),
    [
        ("rules config", "rules.cfg", "node-affinity: 1st\n\tnodes n1\n\tresources vm:100\n"),
        ("groupconfig", "groups.cfg", "group: valid\n\tnodes n1\n\ngroup: 1st\n\tnodes n1\n"),
        ("config", "resources.cfg", "vm: 100\n\nvm: web\n"),
    ],
)
def test_config_listing_reports_sections_with_invalid_names(run, world, command, file, text):
    world.write(f"ha/{file}", text)
    status, _, err = run(command)
    assert status == 0
    assert re.search(rf"^warning: ha/{file}, line \d: invalid name in ", err, re.MULTILINE)


@pytest.mark.parametrize(
    ("command", "file", "text"),
    [
        ("rules config", "rules.cfg", "node-affinity: near\n\tnodes n2,n9:2\n\tresources vm:100\n"),
        ("groupconfig", "groups.cfg", "group: near\n\tnodes n2,n9:2\n"),
    ],
)
def test_unknown_nodes_are_reported_but_offline_ones_are_not(run, world, command, file, text):
    world.set_members(n1=True, n2=False, n3=True)
    world.write(f"ha/{file}", text)
    problem = f"{file.removesuffix('s.cfg')} 'near' names nodes that are not in the cluster: n9\n"
    assert run(command)[2] == f"warning: {problem}"
    assert f"problem: {problem}" in run("status")[1]
