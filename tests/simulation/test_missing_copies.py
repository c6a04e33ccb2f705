"""Killing daemons one after the other, while Corosync keeps running, loses no acknowledged change."""

from __future__ import annotations

import errno

import pytest

from quorate.pmxcfs.base.wire import FsMessage, FsOp
from tests.simulation.node import Node
from tests.simulation.world import World


def run_for(world: World, seconds: float) -> None:
    end = world.now + seconds
    while world.now < end:
        world._step()


def mkdir(world: World, node: Node, name: bytes) -> int:
    results: list[int] = []
    node.group.submit(FsOp.MKDIR, FsMessage(FsOp.MKDIR, name).parts(), results.append)
    run_for(world, 20)
    return results[0]


@pytest.mark.parametrize("size", [2, 3, 4])
def test_restarted_daemon_does_not_overtake_the_copy_of_a_live_member(size: int) -> None:
    world = World(1, size=size)
    world.knows_nodes = True
    first, second, *others = world.nodes.values()
    assert not first.eager
    assert not second.eager
    world._reform([frozenset(world.nodeids)])
    run_for(world, 3)
    for node in (second, *others):
        node.kill(0)
    run_for(world, 1)
    assert mkdir(world, first, b"alone") == 0
    first.kill(0)
    world._start(second)
    results = [mkdir(world, second, b"other%d" % number) for number in range(4)]
    for node in (first, *others):
        world._start(node)
    run_for(world, 3)
    assert all(node.app.tree.lookup(b"alone") for node in world.nodes.values())
    assert results == [-errno.EACCES] * 4
    assert mkdir(world, second, b"afterwards") == 0
