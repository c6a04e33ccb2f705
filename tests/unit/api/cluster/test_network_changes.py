"""Changes of the cluster's links and addresses: planned by the API, carried out step by step."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from quorate.api.operations.cluster import network_changes
from quorate.base.errors import ClusterError
from quorate.base.process.commands import CommandError, Result
from quorate.cfs.client import Cfs
from quorate.cfs.conf_report import Report
from quorate.cli.commands.pvecm import network as pvecm_network
from quorate.cluster import cluster_rename
from quorate.cluster.links import link_change
from quorate.cluster.links.link_plan import plan_addresses
from quorate.corosync.conf import node_links, parse
from quorate.corosync.conf_changes import mark_of, undoing
from quorate.node.host import Host
from quorate.schema import ApiError, Context
from quorate.tasks.worker import TaskInterrupted
from tests.unit.api.cluster_world import Api
from tests.unit.cluster.joinstand import Node

CONF = b"""totem {
  version: 2
  cluster_name: lab
  config_version: 4
  interface {
    linknumber: 0
  }
}
nodelist {
  # the one with the tape drive
  node {
    name: n1
    nodeid: 1
    ring0_addr: 10.0.0.1
  }
  node {
    name: n2
    nodeid: 2
    ring0_addr: 10.0.0.2
  }
}
quorum {
  provider: corosync_votequorum
}
"""
MEMBERS = """{"nodename": "n2", "version": 3,
"cluster": {"name": "lab", "version": 4, "nodes": 2, "quorate": 1},
"nodelist": {"n1": {"id": 1, "online": 1, "ip": "10.0.0.1"},
"n2": {"id": 2, "online": 1, "ip": "10.0.0.2"}}}"""


class World:
    """Two members. Both are connected over all links that the cluster's file has."""

    def __init__(self, root: Path) -> None:
        self.node = Node(root)
        self.conf = self.node.settings.cluster_conf
        self.conf.parent.mkdir(parents=True, exist_ok=True)
        self.conf.write_bytes(CONF)
        (self.conf.parent / ".members").write_text(MEMBERS)
        self.broken: set[int] = set()
        self.own = ["10.0.0.1", "10.0.0.2", "10.0.0.9", "10.1.0.1", "10.1.0.2"]
        self.seen: list[bytes] = []
        self.outcome: Callable[[str], Report] = lambda mark: Report(confirmed=mark)
        self.after: Callable[[], None] = lambda: None
        self.host = Host(
            settings=self.node.settings,
            node="n2",
            run=self,
            out=self.node.host.out,
            clock=self.node.host.clock,
        )

    def __call__(self, argv: Sequence[str], **_: Any) -> Result:
        line = " ".join(argv)
        if line.endswith("corosync-cfgtool -s"):
            links = node_links(parse(self.conf.read_bytes()).nodes["n1"]).keys() - self.broken
            other = 1 if argv[0] == "corosync-cfgtool" else 2
            return Result(0, "".join(f"LINK ID {n} udp\n nodeid: {other}:\tconnected\n" for n in links))
        if line.endswith("ip -o address show"):
            return Result(0, "".join(f"2: eth0    inet {own}/24 scope global eth0\\n" for own in self.own))
        if argv[0] == "ip":
            return Result(0, "10.0.0.2" if "10.0.0.2/" in line else "")
        if "--get_migration_ip" in line:
            if "10.3.0.0/24" in line:
                raise CommandError(argv, "exit code 255", "no IP address configured")
            return Result(0, f"ip: '10.1.0.{2 if argv[0] == 'pvecm' else 1}'\n")
        return Result(0)

    def reports(self, _key: str) -> dict[str, bytes]:
        text = self.conf.read_bytes()
        mark = mark_of(text)
        self.seen.append(text)
        self.after()
        return {"n1": self.outcome(mark).to_json()}


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> World:
    world = World(tmp_path)
    monkeypatch.setattr(Cfs, "status_of_all", lambda _cfs, key: world.reports(key))
    return world


@pytest.fixture
def api(world: World, monkeypatch: pytest.MonkeyPatch) -> Api:
    def host_of(_ctx: Context) -> Host:
        return world.host

    monkeypatch.setattr(network_changes, "host_of", host_of)
    return Api(world.node.settings)


def test_each_change_is_planned_before_anything_happens(world: World, api: Api) -> None:
    assert api("GET", "/cluster/config/links") == [
        {"link": 0, "priority": 1, "addresses": {"n1": "10.0.0.1", "n2": "10.0.0.2"}}
    ]
    dry = {"dry-run": "1"}
    added = api("POST", "/cluster/config/links", link="1", network="10.1.0.0/24", **dry)
    assert added == {"steps": ["Add link 1"], "warnings": []}
    assert api("PUT", "/cluster/config/links/0", priority="9", **dry)["steps"] == ["Give link 0 priority 9"]
    moved = api("PUT", "/cluster/config/nodes/n1", link0="10.0.0.9", **dry)["steps"]
    assert [step.split()[0] for step in moved] == ["Add", "Remove", "Add", "Remove", "Point"]
    with pytest.raises(ApiError, match="link 0 is the only one"):
        api("DELETE", "/cluster/config/links/0", **dry)
    assert world.conf.read_bytes() == CONF


def test_what_is_missing_is_named(api: Api) -> None:
    with pytest.raises(ApiError, match="name either the network of the link or an address for every node"):
        api("POST", "/cluster/config/links", link="1")
    with pytest.raises(ApiError, match=r"'n1' has no address for 10\.3\.0\.0/24 - no IP address configured"):
        api("POST", "/cluster/config/links", link="1", network="10.3.0.0/24")
    with pytest.raises(ApiError, match="name the new address"):
        api("PUT", "/cluster/config/nodes/n1")


def readdress(world: World, address: str = "10.0.0.9") -> None:
    plan = link_change.planned(
        world.host, lambda conf, connected: plan_addresses(conf, "n1", {0: address}, connected)
    )
    plan.carry_out(plan.steps())


def test_an_address_that_the_node_does_not_have_changes_nothing(world: World, api: Api) -> None:
    world.own = ["10.0.0.1", "10.0.0.99"]
    with pytest.raises(ApiError, match=r"'n1' does not have 10\.0\.0\.9: give the nodes their new"):
        api("PUT", "/cluster/config/nodes/n1", link0="10.0.0.9", **{"dry-run": "1"})
    with pytest.raises(ClusterError, match=r"'n1' does not have 10\.1\.0\.1; 'n2' does not have 10\.1\.0\.2"):
        network_changes.plan_add(world.host, {"link": 1, "addresses": ["n1=10.1.0.1", "n2=10.1.0.2"]})
    assert world.conf.read_bytes() == CONF


def test_a_node_gets_its_new_address_and_the_file_keeps_its_lines(world: World) -> None:
    readdress(world)
    written = world.conf.read_bytes()
    assert written == CONF.replace(b"version: 4", b"version: 8").replace(b"10.0.0.1", b"10.0.0.9")


def test_it_stops_where_a_change_was_undone_and_says_how_to_go_on(world: World) -> None:
    def outcome(mark: str) -> Report:
        return Report(confirmed=mark) if mark.startswith("5-") else Report(undone=mark)

    world.outcome = outcome
    with pytest.raises(ClusterError, match="the change was undone") as stopped:
        readdress(world)
    said = str(stopped.value)
    assert "Done: Add link 1 with 10.0.0.9 for the time being. Not done: Remove link 0." in said
    assert said.endswith(
        "To go on repeat the command, to go back run 'pvecm node readdress n1 --link0 10.0.0.1'"
    )
    world.outcome = lambda mark: Report(confirmed=mark)
    world.conf.write_bytes(undoing(world.conf.read_bytes(), world.seen[-2]))
    readdress(world)
    written = parse(world.conf.read_bytes())
    assert node_links(written.nodes["n1"]) == {0: "10.0.0.9"}
    assert "expected_votes" not in written.quorum


def test_it_stops_where_a_new_link_does_not_connect(world: World, api: Api) -> None:
    world.broken = {1}
    with pytest.raises(ClusterError, match="not connected after 30 s: n1 and n2 on link 1") as stopped:
        readdress(world)
    assert "UDP ports 5405 to 5412" in str(stopped.value)
    assert str(stopped.value).endswith(
        "In corosync.conf, but not in use everywhere: Add link 1 with 10.0.0.9 for the time being."
        " To go on repeat the command, to go back run 'pvecm node readdress n1 --link0 10.0.0.1'"
    )
    assert node_links(parse(world.conf.read_bytes()).nodes["n1"]) == {0: "10.0.0.1", 1: "10.0.0.9"}
    left = {"node": "n1", "link": 0, "address": "10.0.0.9", "before": "10.0.0.1"}
    assert api("GET", "/cluster/config/readdress") == left
    readdress(world, "10.0.0.1")
    assert world.conf.read_bytes() == CONF.replace(b"version: 4", b"version: 6")
    assert api("GET", "/cluster/config/readdress") == {}


def test_it_tells_that_nothing_was_changed_only_where_that_is_so(world: World) -> None:
    world.outcome = lambda mark: Report(undone=mark)
    with pytest.raises(ClusterError, match=r"Nothing was changed\. To try again repeat the command$"):
        readdress(world)


def test_a_link_that_was_added_but_does_not_connect(world: World) -> None:
    world.broken = {1}
    params = {"link": 1, "network": "10.1.0.0/24"}
    plan = network_changes.plan_add(world.host, params)
    with pytest.raises(ClusterError, match="not connected after 30 s: n1 and n2 on link 1") as stopped:
        plan.carry_out(plan.steps())
    assert str(stopped.value).endswith(
        "In corosync.conf, but not in use everywhere: Add link 1. No step is left: remove the cause, or"
        " go back with 'pvecm link remove 1'"
    )
    with pytest.raises(ClusterError, match="link 1 is there already, but does not connect n1 and n2"):
        network_changes.plan_add(world.host, params)
    plan = network_changes.plan_remove(world.host, params)
    plan.carry_out(plan.steps())
    assert world.conf.read_bytes() == CONF.replace(b"version: 4", b"version: 6")


def test_it_stops_where_somebody_else_changes_the_file(world: World) -> None:
    def change() -> None:
        world.conf.write_bytes(world.conf.read_bytes() + b"# mine\n")

    world.after = change
    with pytest.raises(ClusterError, match="changed by somebody else"):
        readdress(world)
    assert world.conf.read_bytes().endswith(b"# mine\n")


def test_a_plan_for_another_file_is_not_carried_out(world: World) -> None:
    plan = network_changes.plan_readdress(world.host, {"node": "n1", "link0": "10.0.0.9"})
    other = CONF.replace(b"cluster_name: lab", b"cluster_name: other")
    world.conf.write_bytes(other)
    with pytest.raises(ClusterError, match="changed by somebody else"):
        plan.carry_out(plan.steps())
    assert world.conf.read_bytes() == other


def test_names_are_planned_as_well(world: World, api: Api) -> None:
    dry = {"dry-run": "1"}
    steps = api("PUT", "/cluster/config/nodes/n2/name", name="db", **dry)["steps"]
    assert steps[0] == "Enter 'db' in corosync.conf"
    assert api("PUT", "/cluster/config/name", name="prod", **dry)["steps"] == [
        "Enter 'prod' in corosync.conf"
    ]
    with pytest.raises(ApiError, match="'n1' is another member"):
        api("PUT", "/cluster/config/nodes/n2/name", name="n1", **dry)
    assert world.conf.read_bytes() == CONF


def test_another_nodes_new_name_gets_into_the_hosts_file(world: World, api: Api) -> None:
    hosts = world.node.settings.at("/etc/hosts")
    hosts.write_text("10.0.0.1 n1.lab n1\n")
    api("POST", "/nodes/n2/renamed", old="n1", new="db")
    assert hosts.read_text() == "10.0.0.1 db.lab db\n"


def test_the_cluster_gets_another_name(world: World) -> None:
    plan = cluster_rename.plan(world.host, "prod")
    plan.carry_out(plan.steps())
    assert world.conf.read_bytes() == CONF.replace(b"version: 4", b"version: 5").replace(
        b"name: lab", b"name: prod"
    )


def test_readdress_moves_the_name_only_with_the_address_it_resolves_to(world: World) -> None:
    hosts = world.node.settings.at("/etc/hosts")
    hosts.write_bytes(b"10.0.0.1\tN1.lab n1 # rack 2\r\n10.0.0.11 n11\r\n\r\n")
    plan = network_changes.plan_readdress(world.host, {"node": "n1", "link0": "10.0.0.9"})
    assert plan.titles[-1].startswith("Point the name 'n1' to 10.0.0.9")
    plan.carry_out(plan.steps())
    assert hosts.read_bytes() == b"10.0.0.9\tN1.lab n1 # rack 2\r\n10.0.0.11 n11\r\n\r\n"
    # The member list still has 10.0.0.1, which is no longer an address of the link
    plan = network_changes.plan_readdress(world.host, {"node": "n1", "link0": "10.1.0.1"})
    assert plan.titles[-1] == "Remove link 1"


def test_readdress_names_the_command_for_a_member_that_fails(world: World) -> None:
    def run(argv: Sequence[str], **options: Any) -> Result:
        if "readdressed" in argv[-1]:
            raise CommandError(argv, "exit code 255")
        return world(argv, **options)

    plan = network_changes.plan_readdress(replace(world.host, run=run), {"node": "n1", "link0": "10.0.0.9"})
    with pytest.raises(ClusterError, match="have run on n1 'pvesh create /nodes/n1/readdressed --member n1"):
        plan.carry_out(plan.steps())


def test_new_address_of_a_member_gets_into_the_hosts_file(world: World, api: Api) -> None:
    hosts = world.node.settings.at("/etc/hosts")
    hosts.write_text("10.0.0.1 n1\n10.0.0.2 n2\n")
    api("POST", "/nodes/n2/readdressed", member="n1", old="10.0.0.1", new="10.0.0.9")
    with pytest.raises(ApiError, match="'n2' does not have"):
        api("POST", "/nodes/n2/readdressed", member="n2", old="10.0.0.2", new="10.0.0.8")
    assert hosts.read_text() == "10.0.0.9 n1\n10.0.0.2 n2\n"


def test_interrupted_changes_say_how_to_continue_or_roll_back(world: World) -> None:
    def interrupt() -> None:
        if len(world.seen) >= 2:
            raise TaskInterrupted("received interrupt")

    world.after = interrupt
    with pytest.raises(
        ClusterError, match=r"everywhere: Remove link 0\. To go on repeat .* --link0 10\.0\.0\.1"
    ):
        readdress(world)
    plan = cluster_rename.plan(world.host, "prod")
    with pytest.raises(ClusterError, match="To roll back run 'pvecm cluster rename lab'"):
        plan.carry_out(plan.steps())


@pytest.mark.parametrize(
    ("outcome", "online", "message"),
    [
        (KeyboardInterrupt(), 1, "continues on 'n1'.*'pvecm node rename db n1' to roll back"),
        (Result(255), 1, "connection to 'n1' failed.*'pvecm node rename n1 db' there"),
        (Result(255), 0, "'n1' is offline.*start it"),
    ],
)
def test_remote_rename_without_a_result_says_where_it_stands(
    world: World, outcome: Result | BaseException, online: int, message: str
) -> None:
    def run(argv: Sequence[str], **options: Any) -> Result:
        if "rename" not in argv[-1]:
            return world(argv, **options)
        assert "ServerAliveInterval=5" in argv
        if isinstance(outcome, BaseException):
            raise outcome
        return outcome

    (world.conf.parent / ".members").write_text(MEMBERS.replace('"online": 1', f'"online": {online}', 1))
    with pytest.raises(ClusterError, match=f"(?s){message}"):
        pvecm_network._rename_elsewhere(replace(world.host, run=run), {"node": "n1", "name": "db"})


@pytest.mark.parametrize(("name", "reason"), [("LocalHost", "means the local node"), ("N1", "ignore case")])
def test_rename_refuses_ambiguous_names(api: Api, name: str, reason: str) -> None:
    with pytest.raises(ApiError, match=reason):
        api("PUT", "/cluster/config/nodes/n2/name", name=name, **{"dry-run": "1"})
