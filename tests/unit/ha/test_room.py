"""HA puts no guest on a node that lacks the memory for it."""

from dataclasses import replace

from quorate.ha.engine import effects
from quorate.ha.engine.view import GuestLoad, Load, NodeLoad
from tests.support.ha_engine import Harness

GIB = 2**30


def set_free_memory(cluster, **free):
    """Give each node 16 GiB, and make vm:101 a guest of 8 GiB that uses 2."""
    nodes = {
        node: NodeLoad(max_cpu=8, max_memory=16 * GIB, memory=(16 - gib) * GIB) for node, gib in free.items()
    }
    guest = GuestLoad(max_memory=8 * GIB, memory=2 * GIB, running=True)
    load = Load(nodes=nodes, guests={"vm:101": guest})
    cluster.intercept = lambda _node, _daemon, effect: load if isinstance(effect, effects.ReadLoad) else None


def test_guest_stays_in_recovery_until_a_node_has_room():
    cluster = Harness({"vm:101": "node3"})
    set_free_memory(cluster, node1=4, node2=4)
    cluster.do("power node3 off", then=200)
    assert cluster.service("vm:101").state == "recovery"
    assert "not enough free memory" in cluster.service("vm:101").reason
    set_free_memory(cluster, node1=4, node2=9)
    cluster.advance(15)
    assert cluster.runs_on("vm:101") == "node2"


def test_overcommit_releases_a_waiting_guest():
    cluster = Harness({"vm:101": "node3"})
    set_free_memory(cluster, node1=4, node2=4)
    cluster.do("power node3 off", then=200)
    cluster.config = replace(cluster.config, settings=replace(cluster.config.settings, overcommit=True))
    cluster.advance(15)
    assert cluster.runs_on("vm:101") == "node1"


def test_maintenance_needs_room_for_the_size_of_a_guest_and_its_failback_for_its_use():
    cluster = Harness({"vm:101": "node3"})
    set_free_memory(cluster, node1=4, node2=4, node3=1)
    cluster.queue("enable-node-maintenance node3", then=30)
    assert "not enough free memory" in cluster.service("vm:101").reason
    set_free_memory(cluster, node1=9, node2=4, node3=1)
    cluster.advance(30)
    cluster.queue("disable-node-maintenance node3", then=30)
    assert cluster.runs_on("vm:101") == "node1"
    set_free_memory(cluster, node1=9, node2=4, node3=3)
    cluster.advance(30)
    assert cluster.runs_on("vm:101") == "node3"
