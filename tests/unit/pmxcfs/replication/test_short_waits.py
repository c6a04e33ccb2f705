"""With fast failover, a member that falls silent at any step stalls the others for less than HA allows."""

import pytest

from quorate.config.availability.timing_budget import exchange_bytes
from quorate.ha.engine.timing import MIN_FAST_TIMEOUT, fast_timeout
from quorate.pmxcfs.base.wire import MessageType
from quorate.pmxcfs.dfsm.deadlines import FAST_PROGRESS_SECONDS
from quorate.pmxcfs.dfsm.effects import Mode
from tests.unit.pmxcfs.replication.playbook import Node, Ring, leaves, mkdir

FOREVER = 100.0


def synced_ring(size, *, fast=True):
    ring = Ring(*(Node(nodeid) for nodeid in range(1, size + 1)))
    for node in ring.nodes.values():
        node.machine.member.deadlines.fast = fast
        node.machine.quorum(True, node.clock, nodes=frozenset(ring.nodes), expected=size)
    ring.confchg(*ring.nodes, joined=list(ring.nodes))
    ring.run()
    return ring


def stall(ring, sick, after=-1):
    """Return how long writes wait if ``sick`` stop after so many messages; -1: before the change."""
    healthy = [nodeid for nodeid in ring.nodes if nodeid not in sick]
    for nodeid in healthy if after < 0 else ring.nodes:
        ring.take(nodeid, ring.nodes[nodeid].confchg(*ring.nodes))
    for _ in range(after):
        ring.step()
    for nodeid in healthy:
        ring.take(nodeid, ring.nodes[nodeid].submit(mkdir(b"d%d" % nodeid), nodeid))
    waited = 0.0
    while waited < FOREVER and any(ring.results.get(nodeid) != 0 for nodeid in healthy):
        waited += 0.25
        for nodeid in healthy:
            ring.take(nodeid, ring.nodes[nodeid].wait(0.25))
        ring.run(among=healthy)
    return waited


@pytest.mark.parametrize("size", [2, 3, 5])
def test_one_silent_member_never_needs_a_longer_watchdog_timeout(size):
    for sick in range(1, size + 1):
        for after in range(-1, size + 3):
            assert fast_timeout(stall(synced_ring(size), [sick], after)) == MIN_FAST_TIMEOUT, (sick, after)


def test_waits_stay_long_without_fast_failover():
    assert stall(synced_ring(3, fast=False), [1]) >= 20
    assert stall(synced_ring(2, fast=False), [1]) == FOREVER


def test_minority_does_not_go_on():
    assert stall(synced_ring(3), [1, 2]) == FOREVER


def test_member_that_was_away_does_not_exclude_its_only_peer():
    ring = synced_ring(2)
    ring.nodes[2].machine.connected(ring.nodes[2].clock)
    assert stall(ring, [1]) == FOREVER
    assert ring.nodes[2].mode is Mode.START_SYNC


def test_silent_leader_is_left_soon_but_a_slow_one_gets_its_time():
    leader, follower = Node(1), Node(2)
    leader.tree.mkdir(b"newer", 1, leader.wall, leader.mono)
    follower.machine.member.deadlines.fast = True
    for gives_up in (True, False):
        follower.machine.connected(follower.clock)
        ring = Ring(leader, follower)
        ring.confchg(1, 2, joined=[2])
        while follower.mode is not Mode.UPDATE:
            assert ring.step()
        assert leaves(follower.wait(FAST_PROGRESS_SECONDS)) == gives_up


def test_exchange_of_64_nodes_has_the_calculated_size_and_may_outlast_the_timeout():
    ring = Ring(*(Node(nodeid) for nodeid in range(1, 65)))
    for node in ring.nodes.values():
        for number in range(199):
            node.tree.mkdir(b"d%d" % number, 1, node.wall, node.mono)
        node.machine.quorum(True, node.clock, nodes=frozenset(ring.nodes), expected=64)
    ring.confchg(*ring.nodes, joined=list(ring.nodes))
    while ring.step():
        for nodeid, node in ring.nodes.items():
            if node.mode is Mode.START_SYNC:
                ring.take(nodeid, node.wait(0.75))
    states = [data for _, kind, data in ring.sent if kind is MessageType.STATE]
    assert (len(states), {node.mode for node in ring.nodes.values()}) == (64, {Mode.SYNCED})
    assert 63 * sum(map(len, states)) == pytest.approx(exchange_bytes(64, 200), rel=0.01)
