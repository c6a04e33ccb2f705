"""Changes of links in a running cluster: each step leaves one that is connected."""

from __future__ import annotations

from itertools import combinations, pairwise

import pytest

from quorate.cluster.links import link_plan
from quorate.cluster.links.link_plan import Connected, LinkPlan
from quorate.cluster.links.link_state import both_ways, parse_status
from quorate.corosync.conf import CorosyncConf, node_links, parse, to_text

STATUS = """Local node ID 2, transport knet
LINK ID 0 udp
	addr	= 10.77.0.2
	status:
		nodeid:          1:	connected
		nodeid:          2:	localhost
		nodeid:          3:	disconnected
LINK ID 4 udp
	addr	= 10.77.1.2
	status:
		nodeid:          1:	connected
		nodeid:          2:	localhost
		nodeid:          3:	connected
"""


def cluster(links: int, *, interfaces: bool = True) -> CorosyncConf:
    nodes = "".join(
        f"node {{\nname: n{i}\nnodeid: {i}\n"
        + "".join(f"ring{link}_addr: 10.0.{link}.{i}\n" for link in range(links))
        + "}\n"
        for i in (1, 2, 3)
    )
    sections = "".join(f"interface {{\nlinknumber: {link}\n}}\n" for link in range(links) if interfaces)
    quorum = "quorum {\nprovider: corosync_votequorum\n}\n"
    return parse(f"nodelist {{\n{nodes}}}\n{quorum}totem {{\nconfig_version: 1\n{sections}}}\n".encode())


def over(*links: int) -> Connected:
    return {frozenset(pair): frozenset(links) for pair in combinations(("n1", "n2", "n3"), 2)}


def links_of(plan: LinkPlan, node: str = "n3") -> list[dict[int, str]]:
    return [node_links(step.conf.nodes[node]) for step in plan.steps]


def linked(conf: CorosyncConf, *broken: int) -> Connected:
    """All nodes are online, and all links of the file connect them but the broken ones."""
    return over(*(set(link_plan.numbers(conf)) - set(broken)))


def stored(conf: CorosyncConf) -> CorosyncConf:
    """What the next command finds."""
    return parse(to_text(conf))


def carried_out(conf: CorosyncConf, plan: LinkPlan, *broken: int) -> CorosyncConf:
    """The last configuration. Over each step one link stays as it is that connects all nodes."""
    assert plan.refusal is None
    for old, new in pairwise([conf, *(step.conf for step in plan.steps)]):
        before, after = (
            {link["link"]: link["addresses"] for link in link_plan.listed(c)} for c in (old, new)
        )
        assert [link for link in before if before[link] == after.get(link) and link not in broken]
    return stored(plan.steps[-1].conf) if plan.steps else conf


def content(conf: CorosyncConf) -> tuple[object, bool]:
    """All but the layout."""
    return conf.main, "readdress" in conf.text


# One link; two; two of which only one connects all nodes; both addresses at once
MOVES = [
    (1, {0: "10.9.0.3"}, ()),
    (2, {0: "10.9.0.3"}, ()),
    (2, {1: "10.9.1.3"}, ()),
    (2, {0: "10.9.0.3"}, (1,)),
    (2, {0: "10.9.0.3", 1: "10.9.1.3"}, ()),
    (3, {1: "10.9.1.3"}, (0, 2)),
]


@pytest.mark.parametrize(("links", "new", "broken"), MOVES)
@pytest.mark.parametrize("options", [True, False])
def test_an_interrupted_change_of_addresses_goes_on_and_back(
    links: int, new: dict[int, str], broken: tuple[int, ...], options: bool
) -> None:
    before = cluster(links, interfaces=options)
    if options:
        before.interfaces["0"]["knet_link_priority"] = "7"
        before.interfaces["0"]["knet_ping_interval"] = "300"
        before = stored(before)
    old = {number: node_links(before.nodes["n3"])[number] for number in new}
    plan = link_plan.plan_addresses(before, "n3", new, linked(before, *broken))
    after = carried_out(before, plan, *broken)
    assert "expected_votes" not in after.quorum
    assert {number: node_links(after.nodes["n3"])[number] for number in new} == new
    for number, step in enumerate(plan.steps[:-1], 1):
        stopped = stored(step.conf)
        connected = linked(stopped, *broken)
        on = link_plan.plan_addresses(stopped, "n3", new, connected)
        assert len(on.steps) == len(plan.steps) - number
        assert content(carried_out(stopped, on, *broken)) == content(after)
        back = link_plan.plan_addresses(stopped, "n3", old, connected)
        assert content(carried_out(stopped, back, *broken)) == content(before)
        for count in range(1, len(back.steps)):  # interrupted on the way back, and forward again
            again = stored(back.steps[count - 1].conf)
            forward = link_plan.plan_addresses(again, "n3", new, linked(again, *broken))
            assert content(carried_out(again, forward, *broken)) == content(after)


def stopped_after(steps: int, links: int = 1) -> CorosyncConf:
    """n3 was to get another address on link 0."""
    conf = cluster(links)
    plan = link_plan.plan_addresses(conf, "n3", {0: "10.9.0.3"}, linked(conf))
    return stored(plan.steps[steps - 1].conf)


def without(conf: CorosyncConf, name: str) -> CorosyncConf:
    nodelist = conf.main["nodelist"]
    assert isinstance(nodelist, dict)
    assert isinstance(nodelist["node"], dict)
    del nodelist["node"][name]
    return conf


@pytest.mark.parametrize(("address", "steps"), [("10.9.0.3", 5), ("10.9.0.4", 5), ("10.0.0.3", 1)])
def test_an_address_that_does_not_connect_is_tried_again_replaced_or_taken_back(
    address: str, steps: int
) -> None:
    """The spare link has it, and only link 0 connects."""
    conf = stopped_after(1)
    plan = link_plan.plan_addresses(conf, "n3", {0: address}, over(0))
    assert plan.steps[0].title == "Remove link 1"
    assert content(stored(plan.steps[0].conf)) == content(cluster(1))
    assert len(plan.steps) == steps
    assert links_of(plan)[-1] == {0: address}
    assert not content(stored(plan.steps[-1].conf))[1]


def test_a_link_that_does_not_come_back_is_added_anew() -> None:
    """Only the spare link connects."""
    conf = stopped_after(3)
    for address in ("10.9.0.3", "10.0.0.3"):
        plan = link_plan.plan_addresses(conf, "n3", {0: address}, over(1))
        titles = [step.title for step in plan.steps]
        assert titles == ["Remove link 0", f"Add link 0 with {address}", "Remove link 1"]
        assert links_of(plan)[-1] == {0: address}
    halves = {**over(1), frozenset({"n1", "n2"}): frozenset({0})}
    refusal = link_plan.plan_addresses(conf, "n3", {0: "10.9.0.3"}, halves).refusal
    assert refusal == (
        "n1 and n2 are connected over link 0 only, n1 and n3 over link 1 only: repair one of them first"
    )


@pytest.mark.parametrize("steps", [1, 2, 3])
def test_other_changes_of_the_link_wait_and_say_how_to_go_on_and_back(steps: int) -> None:
    conf = stopped_after(steps)
    connected = linked(conf)
    new = {f"n{i}": f"10.1.0.{i}" for i in (1, 2, 3)}
    plans = [
        link_plan.plan_remove(conf, 0, connected),
        link_plan.plan_priority(conf, 0, 5),
        link_plan.plan_addresses(conf, "n1", {0: "10.9.0.1"}, connected),
        link_plan.plan_addresses(conf, "n3", {1: "10.9.0.1"}, connected),
        link_plan.plan_add(conf, 0, new),
        link_plan.plan_add(conf, 1, new),
    ]
    if steps == 2:
        plans.append(link_plan.plan_remove(conf, 1, connected))
    refusal = (
        "the change of the address of 'n3' on link 0 is not finished. Unless its command still runs,"
        " go on with 'pvecm node readdress n3 --link0 10.9.0.3',"
        " or back with 'pvecm node readdress n3 --link0 10.0.0.3'"
    )
    assert {plan.refusal for plan in plans} == {refusal}


@pytest.mark.parametrize(("steps", "address"), [(1, "10.0.0.3"), (3, "10.9.0.3")])
def test_the_spare_link_can_be_removed_by_hand(steps: int, address: str) -> None:
    conf = stopped_after(steps)
    (step,) = link_plan.plan_remove(conf, 1, linked(conf)).steps
    assert node_links(step.conf.nodes["n3"]) == {0: address}
    assert not content(stored(step.conf))[1]


def test_a_removed_link_can_be_added_by_hand() -> None:
    """As it has to be where a node joined meanwhile, whose address nobody knows."""
    conf = stopped_after(1, links=2)
    assert conf.quorum["expected_votes"] == "3"
    nodelist = conf.main["nodelist"]
    assert isinstance(nodelist, dict)
    assert isinstance(nodelist["node"], dict)
    nodelist["node"]["n4"] = {"name": "n4", "nodeid": "4", "ring1_addr": "10.0.1.4"}
    refusal = link_plan.plan_addresses(conf, "n3", {0: "10.9.0.3"}, over(1)).refusal or ""
    assert refusal.startswith("n4 joined while link 0 was removed for the time being: add it for all nodes")
    (step,) = link_plan.plan_add(conf, 0, {f"n{i}": f"10.9.0.{i}" for i in (1, 2, 3, 4)}).steps
    assert "expected_votes" not in step.conf.quorum
    assert not content(stored(step.conf))[1]


@pytest.mark.parametrize("links", [1, 2])
def test_another_node_finishes_for_one_that_was_removed_meanwhile(links: int) -> None:
    conf = without(stopped_after(3 - links, links), "n3")
    refusal = link_plan.plan_priority(conf, 0, 5).refusal or ""
    assert refusal.endswith("go on with 'pvecm node readdress n1 --link0 10.0.0.1'")
    after = carried_out(conf, link_plan.plan_addresses(conf, "n1", {0: "10.0.0.1"}, over(1)))
    assert content(after) == content(without(cluster(links), "n3"))


def test_the_way_back_is_named() -> None:
    new = {f"n{i}": f"10.1.0.{i}" for i in (1, 2, 3)}
    one, two = cluster(1), cluster(2)
    assert link_plan.plan_add(one, 1, new).back == "pvecm link remove 1"
    assert link_plan.plan_priority(one, 0, 9).back == "pvecm link set 0 --priority 1"
    assert link_plan.plan_remove(two, 1, over(0, 1)).back == (
        "pvecm link add 1 --addresses n1=10.0.1.1 --addresses n2=10.0.1.2 --addresses n3=10.0.1.3"
    )
    both = {0: "10.9.0.3", 1: "10.9.1.3"}
    back = "pvecm node readdress n3 --link0 10.0.0.3 --link1 10.0.1.3"
    assert link_plan.plan_addresses(two, "n3", both, over(0, 1)).back == back
    conf = stopped_after(2)
    for address, other in (("10.9.0.3", "10.0.0.3"), ("10.0.0.3", "10.9.0.3")):
        plan = link_plan.plan_addresses(conf, "n3", {0: address}, over(1))
        assert plan.back == f"pvecm node readdress n3 --link0 {other}"


def test_a_link_that_is_there_but_does_not_connect_is_called_so() -> None:
    refusal = link_plan.plan_add(cluster(2), 1, {}, None, over(0)).refusal or ""
    assert refusal.startswith("link 1 is there already, but does not connect n1 and n2 on link 1; n1 and n3")
    assert refusal.endswith("run 'pvecm link remove 1'")
    refusal = link_plan.plan_addresses(cluster(2), "n3", {1: "10.0.1.3"}, over(0)).refusal or ""
    assert "has these addresses already, but they do not connect n1 and n3 on link 1; n2 and n3" in refusal


def test_the_only_link_of_a_node_moves_over_a_spare_one() -> None:
    plan = link_plan.plan_addresses(cluster(1), "n3", {0: "10.9.0.3"}, over(0))
    assert links_of(plan) == [
        {0: "10.0.0.3", 1: "10.9.0.3"},
        {1: "10.9.0.3"},
        {0: "10.9.0.3", 1: "10.9.0.3"},
        {0: "10.9.0.3"},
    ]
    assert [step.links for step in plan.steps] == [(1,), (), (0,), ()]
    assert links_of(plan, "n1")[-1] == {0: "10.0.0.1"}
    assert [step.conf.quorum.get("expected_votes") for step in plan.steps] == [None, "3", None, None]
    assert all(
        step.conf.interfaces.keys() == {str(n) for n in node_links(step.conf.nodes["n1"])}
        for step in plan.steps
    )


def test_with_another_link_the_address_changes_in_two_steps() -> None:
    plan = link_plan.plan_addresses(cluster(2), "n3", {0: "10.9.0.3"}, over(0, 1))
    assert links_of(plan) == [{1: "10.0.1.3"}, {0: "10.9.0.3", 1: "10.0.1.3"}]


def test_a_link_that_carries_two_nodes_alone_is_not_taken_away() -> None:
    connected = {**over(0, 1), frozenset({"n1", "n2"}): frozenset({1})}
    refusal = link_plan.plan_remove(cluster(2), 1, connected).refusal
    assert refusal == "n1 and n2 are connected over link 1 only: repair another link first"
    assert len(link_plan.plan_addresses(cluster(2), "n3", {1: "10.9.0.3"}, connected).steps) == 4
    assert links_of(link_plan.plan_remove(cluster(2), 1, over(0, 1))) == [{0: "10.0.0.3"}]


@pytest.mark.parametrize(
    ("plan", "refusal"),
    [
        (link_plan.plan_add(cluster(1), 0, {}), "link 0 is there already"),
        (link_plan.plan_add(cluster(1), 1, {"n1": "10.1.0.1", "n2": "10.1.0.2"}), "n3 has none"),
        (
            link_plan.plan_add(cluster(1), 1, {f"n{i}": f"10.0.0.{i}" for i in (1, 2, 3)}),
            "already used by 'n1'",
        ),
        (
            link_plan.plan_add(cluster(1), 1, dict.fromkeys(("n1", "n2", "n3"), "10.1.0.1")),
            "address of its own",
        ),
        (
            link_plan.plan_add(cluster(1), 1, {f"n{i}": f"10.1.0.{i}" for i in (1, 2, 3, 4)}),
            "n4 is no member",
        ),
        (link_plan.plan_remove(cluster(1), 0, over(0)), "link 0 is the only one"),
        (link_plan.plan_remove(cluster(2), 0, over(0, 1)), "link 0 has to stay"),
        (link_plan.plan_remove(cluster(2), 5, over(0, 1)), "there is no link 5, but 0, 1"),
        (link_plan.plan_priority(cluster(1), 5, 3), "there is no link 5"),
        (link_plan.plan_addresses(cluster(1), "n9", {0: "10.1.0.1"}, over(0)), "'n9' is no member"),
        (
            link_plan.plan_addresses(cluster(1), "n3", {0: "10.0.0.1"}, over(0)),
            "already used by 'n1' on link 0",
        ),
        (link_plan.plan_addresses(cluster(1), "n3", {0: "10.0.0.3"}, over(0)), "has these addresses already"),
        (link_plan.plan_addresses(cluster(8), "n3", {0: "10.9.0.3"}, over(0)), "all 8 links are in use"),
    ],
)
def test_what_cannot_work_is_refused(plan: LinkPlan, refusal: str) -> None:
    assert refusal in (plan.refusal or "")
    assert not plan.steps


@pytest.mark.parametrize("interfaces", [True, False])
def test_a_link_is_added_to_all_nodes_with_its_priority(interfaces: bool) -> None:
    new = {f"n{i}": f"10.1.0.{i}" for i in (1, 2, 3)}
    (step,) = link_plan.plan_add(cluster(1, interfaces=interfaces), 3, new, 20).steps
    listed = link_plan.listed(step.conf)
    assert listed[1] == {"link": 3, "priority": 20, "addresses": new}
    assert step.conf.interfaces.keys() == {"0", "3"}


def test_an_address_that_is_written_in_another_way_is_no_other_one() -> None:
    conf = parse(to_text(cluster(1)).replace(b"10.0.0.3", b"FD00::0:3"))
    assert "has these addresses already" in str(
        link_plan.plan_addresses(conf, "n3", {0: "fd00::3"}, over(0)).refusal
    )
    taken = link_plan.plan_addresses(conf, "n2", {0: "fd00:0::3"}, over(0)).refusal
    assert taken == "address 'fd00::3' is already used by 'n3' on link 0"


def test_only_what_both_nodes_see_connects_them() -> None:
    assert parse_status(STATUS) == {1: {0, 4}, 3: {4}}
    views = {"n1": {2: {0}}, "n2": parse_status(STATUS), "n3": {2: {0, 4}}}
    connected = both_ways(views, {"n1": 1, "n2": 2, "n3": 3})
    assert connected[frozenset({"n1", "n2"})] == {0}
    assert connected[frozenset({"n2", "n3"})] == {4}
    assert connected[frozenset({"n1", "n3"})] == frozenset()
