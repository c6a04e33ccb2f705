"""Who has just started, or got quorum back, lets others show a newer state before it writes (W24)."""

from __future__ import annotations

import errno

import pytest

from quorate.pmxcfs.dfsm.copies import Voters
from quorate.pmxcfs.dfsm.effects import CopiesAwaited, Outlived
from quorate.pmxcfs.dfsm.member import READ_ONLY_SECONDS, SETTLE_SECONDS
from quorate.pmxcfs.status.clinfo import ClusterInfo
from quorate.pmxcfs.tree.tree import Tree
from tests.unit.pmxcfs.replication.playbook import (
    EPOCH_START,
    Node,
    Ring,
    mkdir,
    normal,
    replies,
    tree_of,
    types,
)

ALL = frozenset({1, 2})


def _newer(tree: Tree) -> None:
    for name in (b"a", b"b"):
        tree.mkdir(name, 2, EPOCH_START, EPOCH_START)


def _alone(node: Node) -> None:
    node.machine.quorum(True, node.clock, nodes=ALL)
    node.confchg(node.nodeid, joined=[node.nodeid])


def test_the_first_to_return_does_not_overtake_a_newer_state() -> None:
    stale, newer = Node(1), Node(2, tree_of(_newer))
    ring = Ring(stale, newer)
    _alone(stale)
    for name in (b"x", b"y", b"z"):
        assert types(ring.take(1, stale.submit(mkdir(name), name))) == []
    ring.confchg(1, 2, joined=[2])
    ring.run()
    assert ring.results == {b"x": 0, b"y": 0, b"z": 0}
    assert stale.tree.index() == newer.tree.index()
    assert set(stale.tree.root.children or ()) == {b"a", b"b", b"x", b"y", b"z"}


def _read_only(*, voters: Voters | None = None) -> Node:
    node = Node(1)
    node.machine.member.voters = voters
    _alone(node)
    assert node.submit(mkdir(b"x"), "x") == []
    assert node.wait(READ_ONLY_SECONDS - 0.5) == []
    effects = node.wait(0.5)
    assert CopiesAwaited(frozenset({2})) in effects
    assert replies(effects) == {"x": -errno.EACCES}
    return node


def test_started_daemon_is_read_only_until_the_missing_copy_arrives() -> None:
    node, other = _read_only(), Node(2)
    assert node.wait(3600) == []
    assert replies(node.submit(mkdir(b"y"), "y")) == {"y": -errno.EACCES}
    ring = Ring(node, other)
    ring.confchg(1, 2, joined=[2])
    ring.run()
    assert types(node.submit(mkdir(b"y"))) == ["NORMAL"]


def test_override_makes_the_daemon_writable() -> None:
    node = _read_only()
    assert node.machine.accept_copies() == [CopiesAwaited(frozenset())]
    assert types(node.submit(mkdir(b"y"))) == ["NORMAL"]


def test_daemon_becomes_writable_when_the_missing_node_leaves_and_quorum_stays() -> None:
    node = _read_only()
    node.machine.quorum(True, node.clock, nodes=frozenset({1}))
    assert node.wait(0.25) == [CopiesAwaited(frozenset())]


def test_daemon_follows_a_member_that_is_writable() -> None:
    node, other = Node(1), Node(2)
    node.machine.quorum(True, node.clock, nodes=frozenset(range(1, 6)))
    ring = Ring(node, other)
    ring.confchg(1, 2, joined=[1])
    ring.run()
    assert CopiesAwaited(frozenset({3, 4, 5})) in node.wait(READ_ONLY_SECONDS)
    assert CopiesAwaited(frozenset()) in node.receive(2, normal(mkdir(b"x"), 1))


@pytest.mark.parametrize(
    ("voters", "outlived", "writable"),
    [
        (Voters({1: 1, 2: 1}), {2}, False),
        (Voters({1: 2, 2: 1}), set(), True),
        (Voters({1: 1, 2: 1}, tie_breaker=True), set(), False),
        (Voters({1: 1, 2: 1}, tie_breaker=True), {2}, True),
        (Voters({1: 1, 2: 1, 3: 1}, tie_breaker=True), {2, 3}, False),
    ],
)
def test_copies_suffice_with_a_majority_or_as_the_survivor_of_a_tie(voters, outlived, writable) -> None:
    node = Node(1)
    node.machine.member.voters, node.machine.member.outlived = voters, frozenset(outlived)
    _alone(node)
    assert node.submit(mkdir(b"x")) == []
    assert types(node.wait(SETTLE_SECONDS)) == (["NORMAL"] if writable else [])


@pytest.mark.parametrize("returns", [True, False])
def test_outlived_node_is_forgotten_when_it_returns_or_quorum_is_lost(returns: bool) -> None:
    node = _read_only(voters=Voters({1: 1, 2: 1}, tie_breaker=True))
    node.machine.accept_copies()
    assert node.wait(0.25) == [Outlived(frozenset({2}))]
    effects = node.confchg(1, 2, joined=[2]) if returns else node.machine.quorum(False, node.clock)
    assert effects[0] == Outlived(frozenset())


def test_daemon_that_rejoins_alone_waits_again() -> None:
    node = _read_only()
    node.machine.accept_copies()
    node.machine.connected(node.clock)
    node.confchg(1, joined=[1])
    assert CopiesAwaited(frozenset({2})) in node.wait(READ_ONLY_SECONDS)


@pytest.mark.parametrize(("size", "replicated"), [(2, True), (3, False)])
def test_single_copy_is_replicated_only_if_the_others_must_wait_for_it(size, replicated) -> None:
    node = _read_only(voters=Voters(dict.fromkeys(range(1, size + 1), 1)))
    node.machine.accept_copies()
    assert node.machine.member.replicated is replicated


def test_renewals_may_have_been_missed_unless_every_quorum_includes_a_member() -> None:
    three = dict.fromkeys((1, 2, 3), 1)
    assert not Voters(three).may_have_missed_changes({1, 2})
    assert Voters(three).may_have_missed_changes({1})
    assert Voters(three, tie_breaker=True).may_have_missed_changes({1, 2})
    assert not Voters(three, tie_breaker=True).may_have_missed_changes({1, 2, 3})


@pytest.mark.parametrize(
    ("option", "tie_breaker"),
    [(("quorum.device.model", "net"), True), (("quorum.two_node", 1), True), (("quorum.two_node", 0), False)],
)
def test_voters_are_read_from_corosync(option, tie_breaker) -> None:
    values = [("totem.cluster_name", "lab"), ("nodelist.node.1.quorum_votes", 3), option]
    for index in (0, 1):
        values += [(f"nodelist.node.{index}.nodeid", index + 1), (f"nodelist.node.{index}.name", f"n{index}")]
    assert ClusterInfo.from_values(values).voters == Voters({1: 1, 2: 3}, tie_breaker)


def test_nobody_waits_when_the_group_is_complete_or_has_been() -> None:
    node = Node(1)
    node.machine.quorum(True, node.clock, nodes=frozenset({1}))
    node.confchg(1, joined=[1])
    assert types(node.submit(mkdir(b"x"), "x")) == ["NORMAL"]
    node.machine.quorum(True, node.clock, nodes=ALL)
    assert types(node.submit(mkdir(b"y"), "y")) == ["NORMAL"]


def _cut_off(node: Node) -> None:
    """It was in sync with two others, then alone."""
    node.machine.quorum(True, node.clock, nodes=frozenset({1, 2, 3}), expected=3)
    node.confchg(1, joined=[1])
    node.wait(READ_ONLY_SECONDS)
    node.machine.accept_copies()
    assert types(node.submit(mkdir(b"x"))) == ["NORMAL"]
    node.machine.quorum(False, node.clock, nodes=frozenset({1}))


def test_who_gets_quorum_back_waits_for_the_daemons_of_those_it_is_with() -> None:
    """Node 2's daemon has left its group for a second; it has what was acknowledged without node 1."""
    node = Node(1)
    _cut_off(node)
    node.machine.quorum(True, node.clock, nodes=ALL)
    assert types(node.submit(mkdir(b"y"), "y")) == []
    assert types(node.wait(1)) == []
    assert types(node.confchg(1, 2, joined=[2])) == ["SYNC_START"]


def test_node_that_regains_quorum_without_enough_copies_becomes_read_only() -> None:
    node = Node(1)
    _cut_off(node)
    node.machine.quorum(True, node.clock, nodes=ALL)
    assert types(node.submit(mkdir(b"y"), "y")) == []
    assert types(node.wait(READ_ONLY_SECONDS - 0.5)) == []
    assert replies(node.wait(0.5)) == {"y": -errno.EACCES}


def test_nobody_waits_while_more_than_half_of_the_copies_are_there() -> None:
    """Whatever was acknowledged anywhere, one of them has it."""
    one, two = Node(1), Node(2)
    ring = Ring(one, two)
    for node in (one, two):
        node.machine.quorum(True, node.clock, nodes=frozenset({1, 2, 3}), expected=3)
    ring.confchg(1, 2, joined=[1, 2])
    ring.run()
    one.wait(SETTLE_SECONDS)
    assert types(ring.take(1, one.submit(mkdir(b"x"), "x"))) == ["NORMAL"]
    ring.run()
    one.machine.quorum(False, one.clock, nodes=frozenset({1}))
    one.machine.quorum(True, one.clock, nodes=frozenset({1, 2, 3}))
    assert types(one.submit(mkdir(b"y"), "y")) == ["NORMAL"]
