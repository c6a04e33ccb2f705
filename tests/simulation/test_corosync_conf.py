"""Changes of corosync.conf under partitions, lost messages, crashes and restarts."""

from __future__ import annotations

import random
from collections.abc import Callable

import pytest

from quorate.corosync.conf import config_version
from quorate.pmxcfs.daemon.corosync_conf_machine import Phase
from tests.simulation.corosync_conf_world import World, conf, settings
from tests.support.seeds import seed_of_run

SEEDS = 150
MANY_SEEDS = 4000
FIRST_OF_MANY = seed_of_run(SEEDS)
CHUNK = 50
MISTAKES = ("wrong address", "all wrong", "new link", "fewer links", "votes", "transport", "timeout")


def addresses(count: int, links: int) -> dict[str, dict[int, str]]:
    return {f"n{i}": {link: f"10.0.{link}.{i}" for link in range(links)} for i in range(1, count + 1)}


def some_change(chance: random.Random, version: int, count: int, links: int) -> bytes:
    """A right one, or one of the mistakes that people make."""
    nodes = addresses(count, links)
    victim = f"n{chance.randint(1, count)}"
    kind = chance.choice(
        ["wrong address", "all wrong", "new link", "fewer links", "votes", "transport", "timeout"]
    )
    if kind == "wrong address":
        nodes[victim][chance.randrange(links)] = "10.9.9.9"
    elif kind == "all wrong":
        nodes = {name: {link + 3: f"10.8.{link}.{name[1:]}" for link in range(links)} for name in nodes}
    elif kind == "new link":
        nodes = addresses(count, links + 1)
    elif kind == "fewer links":
        nodes = {
            name: {link: address for link, address in each.items() if link} for name, each in nodes.items()
        }
    votes = {victim: 2} if kind == "votes" else None
    more = {"transport": "  transport: udpu\n", "timeout": "  token: 500\n"}.get(kind, "")
    return conf(version, nodes, votes=votes, more=more)


def some_fault(chance: random.Random, world: World) -> None:
    names = list(world.nodes)
    node = world.nodes[chance.choice(names)]
    kind = chance.choice(["cut", "cut", "heal", "crash", "boot", "daemon", "corosync"])
    if kind == "cut":
        side = set(chance.sample(names, chance.randint(1, len(names) - 1)))
        links = chance.choice([(0,), (1,), (0, 1, 2, 3, 4), (0, 1, 2, 3, 4, 9)])
        world.cut |= {(frozenset({a, b}), link) for a in side for b in set(names) - side for link in links}
    elif kind == "heal":
        world.cut.clear()
    elif kind == "crash":
        world.crash(node)
    elif kind == "boot" and node.machine is None:
        world.boot(node)
    elif kind == "daemon" and node.machine is not None:
        world.restart_daemon(node)
    elif kind == "corosync" and node.machine is not None:
        world.fetch(node)
        world.start_corosync(node)


def play(seed: int) -> World:
    chance = random.Random(seed)
    count, links = chance.randint(2, 5), chance.randint(1, 2)
    world = World(conf(1, addresses(count, links)), seed)
    for node in world.nodes.values():
        node.addresses |= {f"10.0.{link}.{node.name[1:]}" for link in range(4)}
    world.run(20)
    for _ in range(chance.randint(1, 3)):
        editor = world.nodes[chance.choice(list(world.nodes))]
        version = config_version(editor.tree[1]) + 1
        world.edit(editor, some_change(chance, version, count, links))
        for _ in range(chance.randint(0, 4)):
            world.run(chance.choice((0, 1, 2, 5, 15, 40)))
            some_fault(chance, world)
        world.run(chance.choice((0, 5, 90)))
    world.settle()
    return world


@pytest.mark.parametrize("first", range(0, SEEDS, CHUNK))
def test_all_end_with_one_configuration_that_had_quorum(first: int) -> None:
    for seed in range(first, first + CHUNK):
        judge(seed)


@pytest.mark.search
@pytest.mark.parametrize("first", range(FIRST_OF_MANY, FIRST_OF_MANY + MANY_SEEDS, CHUNK))
def test_many_more_seeds(first: int) -> None:
    for seed in range(first, first + CHUNK):
        judge(seed)


def judge(seed: int) -> None:
    world = play(seed)
    nodes = world.within_reach()
    wrong = [
        text
        for text, is_right in (
            ("not settled", world.is_settled()),
            ("several files in the cluster", len({node.tree[1] for node in nodes}) == 1),
            ("not the cluster's file in use", all(n.running == n.host == n.tree[1] for n in nodes)),
            ("never had quorum", settings(nodes[0].host) in world.had_quorum),
        )
        if not is_right
    ]
    assert not wrong, f"seed {seed}: {', '.join(wrong)}\n{world.story()}"


def test_a_node_is_added_while_a_change_is_tried() -> None:
    """Without the node that is yet to come there is no quorum: that is no reason to go back."""
    world = World(conf(1, addresses(1, 1)), 1)
    world.run(10)
    assert world.edit(world.nodes["n1"], conf(2, addresses(1, 1), more="  token: 500\n"))
    world.run(2)
    both = conf(3, addresses(2, 1), more="  token: 500\n")
    assert world.edit(world.nodes["n1"], both)
    world.run(100)
    assert world.nodes["n1"].host == both, world.story()
    world.add("n2", {"10.0.0.2"}, both)
    world.run(30)
    assert world.is_settled(), world.story()
    assert {node.running for node in world.nodes.values()} == {both}


GOOD = addresses(3, 2)
TOKEN = "  token: 500\n"


def moved(node: str, link: int, address: str) -> dict[str, dict[int, str]]:
    return GOOD | {node: GOOD[node] | {link: address}}


def renumbered(good: bool) -> dict[str, dict[int, str]]:
    """All on another network, with other numbers so that Corosync takes it while it runs."""
    return {name: {5: f"10.{0 if good else 8}.2.{name[1:]}"} for name in GOOD}


def nothing(_: World) -> None:
    pass


def one_refuses(world: World) -> None:
    world.nodes["n3"].refuses = b"token: 500"


def all_refuse(world: World) -> None:
    for node in world.nodes.values():
        node.refuses = b"token: 500"


def one_is_an_original(world: World) -> None:
    world.nodes["n3"].is_original = True


def restart_in_turn(world: World) -> None:
    """As the manual says, after Corosync did not take the change."""
    world.run(30)
    for node in world.nodes.values():
        world.start_corosync(node)
        world.run(10)


def one_crashes(world: World) -> None:
    world.run(3)
    world.crash(world.nodes["n3"])
    world.run(60)


@pytest.mark.parametrize(
    ("text", "meanwhile", "outcome", "without_quorum"),
    [
        pytest.param(conf(2, GOOD), nothing, "used", 0, id="only a higher version"),
        pytest.param(conf(2, GOOD, more=TOKEN), nothing, "used", 0, id="another timeout"),
        pytest.param(conf(1, GOOD, more=TOKEN), nothing, "used", 0, id="version not raised"),
        pytest.param(conf(0, GOOD, more=TOKEN), nothing, "refused", 0, id="no version"),
        pytest.param(conf(2, addresses(3, 3)), nothing, "used", 0, id="a further link"),
        pytest.param(conf(2, addresses(3, 1)), nothing, "used", 0, id="a link less"),
        pytest.param(conf(2, renumbered(True)), nothing, "used", 0, id="all links replaced"),
        pytest.param(
            conf(2, renumbered(False)), nothing, "undone", 30, id="all links replaced by wrong ones"
        ),
        pytest.param(
            conf(2, moved("n3", 5, "10.9.9.9")), nothing, "used", 0, id="wrong address on a new link"
        ),
        pytest.param(
            conf(2, moved("n3", 1, "10.9.9.9")), nothing, "undone", 0, id="other address, live link"
        ),
        pytest.param(conf(2, GOOD, more="  transport: udpu\n"), nothing, "undone", 0, id="needs a restart"),
        pytest.param(
            conf(2, GOOD, more="  transport: udpu\n"), restart_in_turn, "used", 60, id="restarted by hand"
        ),
        pytest.param(conf(2, GOOD, more=TOKEN), all_refuse, "refused", 0, id="refused by Corosync"),
        pytest.param(conf(2, GOOD, more=TOKEN), one_refuses, "refused", 0, id="refused on one node"),
        pytest.param(conf(2, GOOD, more=TOKEN), one_crashes, "undone", 90, id="a member is lost meanwhile"),
        pytest.param(conf(2, GOOD, more=TOKEN), one_is_an_original, "used", 0, id="with an original"),
    ],
)
def test_mistakes(text: bytes, meanwhile: Callable[[World], None], outcome: str, without_quorum: int) -> None:
    """What becomes of a change, and for how many seconds at most a node has no quorum."""
    old = conf(1, GOOD)
    world = World(old, 1)
    for node in world.nodes.values():
        node.addresses.add(f"10.0.2.{node.name[1:]}")
    world.run(20)
    world.without_quorum = 0
    if meanwhile in (one_refuses, all_refuse, one_is_an_original):
        meanwhile(world)
    world.edit(world.nodes["n1"], text)
    if meanwhile in (restart_in_turn, one_crashes):
        meanwhile(world)
    world.run(1000)
    world.settle()
    assert world.is_settled(), world.story()
    for node in world.nodes.values():
        assert node.running == node.host
        assert settings(node.host) == settings(text if outcome == "used" else old), world.story()
        assert (node.host == node.tree[1]) == (outcome != "refused")
        assert node.machine is not None
        assert (node.machine.phase is Phase.REFUSED) == (outcome == "refused" and config_version(text) > 0)
    assert world.without_quorum <= without_quorum, world.story()


def separate_network(count: int, *, broken: str = "", ha: str = "") -> World:
    """Move link 0 to another network, which does not work for the nodes in ``broken``."""
    world = World(conf(1, addresses(count, 1)), 1)
    moved = {name: {0: f"10.0.7.{name[1:]}"} for name in world.nodes}
    for name, node in world.nodes.items():
        node.watchdog = name in ha
        if name not in broken:
            node.addresses.add(moved[name][0])
    world.run(20)
    assert world.edit(world.nodes["n1"], conf(2, moved))
    world.run(30)
    world.without_quorum = 0
    return world


def link0_networks(world: World) -> set[str]:
    return {settings(node.running)[0][0][1][0][1].rpartition(".")[0] for node in world.nodes.values()}


@pytest.mark.parametrize(("count", "pause"), [(2, 60), (3, 300), (4, 60), (5, 180)])
def test_slow_restarts_with_correct_addresses_are_confirmed(count: int, pause: int) -> None:
    world = separate_network(count)
    for node in world.nodes.values():
        world.start_corosync(node)
        world.run(pause)
    assert world.is_settled(), world.story()
    assert link0_networks(world) == {"10.0.7"}, world.story()


@pytest.mark.parametrize("ssh", [True, False])
def test_restarts_that_cost_quorum_are_rolled_back_within_two_minutes(ssh: bool) -> None:
    world = separate_network(3, broken="n2 n3")
    if not ssh:
        world.cut = {(frozenset({a, b}), 9) for a in world.nodes for b in world.nodes}
    for node in world.nodes.values():
        world.start_corosync(node)
    world.run(200)
    assert world.is_settled(), world.story()
    assert link0_networks(world) == {"10.0.0"}
    assert world.without_quorum < 120, world.story()


def test_restart_that_isolates_one_node_is_rolled_back_although_the_others_have_quorum() -> None:
    world = separate_network(3, broken="n3")
    for node in world.nodes.values():
        world.start_corosync(node)
    world.run(200)
    assert link0_networks(world) == {"10.0.0"}, world.story()
    assert world.without_quorum < 120, world.story()


@pytest.mark.parametrize("ha", ["n1", "n3", "n1 n2 n3"])
@pytest.mark.parametrize(("broken", "restarted"), [("n2 n3", 3), ("n3", 3), ("", 1), ("", 2)])
def test_restarts_are_rolled_back_before_a_watchdog_expires(ha: str, broken: str, restarted: int) -> None:
    world = separate_network(3, broken=broken, ha=ha)
    for node in list(world.nodes.values())[:restarted]:
        world.start_corosync(node)
    world.run(200)
    assert link0_networks(world) == {"10.0.0"}, world.story()
    assert world.without_quorum < 40, world.story()
    assert "disarm-ha freeze" in world.story()


@pytest.mark.parametrize("lengthens", [True, False])
def test_change_is_not_loaded_while_a_node_has_short_timers(lengthens: bool) -> None:
    world = World(conf(1, addresses(3, 1)), 1)
    world.run(20)
    world.short_timers = True
    assert world.edit(world.nodes["n1"], conf(2, addresses(3, 1), more="  token: 5000\n"))
    world.run(5)
    assert {config_version(node.running) for node in world.nodes.values()} == {1}
    world.short_timers = not lengthens
    world.run(100)
    assert world.is_settled(), world.story()
    assert {b"token: 5000" in node.running for node in world.nodes.values()} == {lengthens}


def test_change_is_confirmed_only_after_a_lost_link_would_have_shown():
    world = World(conf(1, addresses(3, 1)), 1)
    world.run(20)
    assert world.edit(world.nodes["n1"], conf(2, addresses(3, 1), more="  token: 40000\n"))
    world.run(80)
    assert {node.machine.phase for node in world.nodes.values()} == {Phase.TRIED}
    assert "the failure of one node may reset the others" in world.story()
    world.run(30)
    assert world.is_settled(), world.story()
    assert all(b"token: 40000" in node.running for node in world.nodes.values())
