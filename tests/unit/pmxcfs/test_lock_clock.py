"""A lock lives by a clock that nobody sets: no jump forward ends it, and none back keeps it (core 1.14)."""

from __future__ import annotations

from errno import EACCES

import pytest

from quorate.fuse.abi import Fattr
from quorate.pmxcfs.base.wire import FsMessage, FsOp, Unlock
from quorate.pmxcfs.mount.submitter import LocalSubmitter
from quorate.pmxcfs.tree.tree import Tree
from tests.support.filesystem.fake_kernel import NOW, Kernel, setattr_body
from tests.unit.pmxcfs.replication.playbook import Node, Ring

LOCK = b"priv/lock/held"


def ask(node: Node, ring: Ring) -> None:
    """What utime(0, 0) of a waiting process sends."""
    lock = node.tree.lookup(LOCK)
    assert lock is not None
    request = Unlock(FsOp.UNLOCK_REQUEST, lock.lock_checksum(), LOCK)
    ring.take(1, node.machine.submit(request.op, request.parts(), None, node.clock))
    ring.run()


def test_a_clock_that_is_set_neither_ends_nor_keeps_a_lock() -> None:
    node = Node(1)
    ring = Ring(node)
    ring.confchg(1, joined=[1])
    for path in (b"priv", b"priv/lock", LOCK):
        ring.take(1, node.submit(FsMessage(FsOp.MKDIR, path), token=path))
        ring.run()
    node.wall += 7200
    node.mono += 1
    ask(node, ring)
    assert node.tree.lookup(LOCK) is not None
    node.wall -= 14400
    node.mono += 120
    ask(node, ring)
    assert node.tree.lookup(LOCK) is None


def test_nor_on_a_node_of_its_own() -> None:
    clocks = {"wall": 1_700_000_000.0, "mono": 50.0}
    results: list[int] = []
    tree = Tree.new(0)
    local = LocalSubmitter(
        tree,
        now=lambda: clocks["wall"],
        mono=lambda: clocks["mono"],
        collect=lambda: None,
        when_stored=lambda then: then(0),
    )
    for path in (b"priv", b"priv/lock", LOCK):
        local.submit(FsMessage(FsOp.MKDIR, path), results.append)
    clocks["wall"] += 7200
    assert not local.unlock(LOCK, results.append)
    local.submit(FsMessage(FsOp.MTIME, LOCK), results.append)
    assert results[-1] == -EACCES
    clocks["wall"] -= 14400
    clocks["mono"] += 121
    assert local.unlock(LOCK, results.append)
    assert tree.lookup(LOCK) is None


@pytest.mark.parametrize("valid", [Fattr.MTIME | Fattr.MTIME_NOW, Fattr.MTIME])
def test_who_holds_a_lock_renews_it_after_its_clock_was_set_back(valid: int) -> None:
    """Without a time, or with the present one, as other programs do."""
    kernel = Kernel(b"priv/", b"priv/lock/", LOCK + b"/")
    lock = kernel.tree.lookup(LOCK)
    assert lock is not None
    nodeid, version = kernel.look_up(LOCK), lock.version
    kernel.cluster.now = NOW - 7200
    assert isinstance(kernel.call("setattr", nodeid, setattr_body(valid, mtime=NOW - 7203)), bytes)
    assert lock.version > version


def test_a_lock_is_not_renewed_with_a_time_of_the_past() -> None:
    kernel = Kernel(b"priv/", b"priv/lock/", LOCK + b"/")
    nodeid = kernel.look_up(LOCK)
    for seconds in (3600, 10):
        assert kernel.call("setattr", nodeid, setattr_body(Fattr.MTIME, mtime=NOW - seconds)) == EACCES
    assert kernel.call("setattr", nodeid, setattr_body(Fattr.MTIME, mtime=0)) == EACCES


@pytest.mark.parametrize("renewed", [False, True])
def test_lock_timer_follows_a_synchronisation(renewed: bool) -> None:
    """It continues for an unchanged lock, and starts again if the synchronisation brings a renewal."""
    away, other = Node(1), Node(2)
    for node in (away, other):
        for path in (b"priv", b"priv/lock", LOCK):
            node.tree.mkdir(path, 2, node.wall, node.mono)
        node.mono += 121
    other.tree.mkdir(b"newer", 2, other.wall, other.mono)
    if renewed:
        assert other.tree.set_mtime(LOCK, 2, other.wall, other.mono) == 0  # within the same second
    ring = Ring(away, other)
    ring.confchg(1, 2, joined=[1])
    ring.run()
    assert away.tree.lookup(b"newer") is not None
    ask(away, ring)
    assert (other.tree.lookup(LOCK) is not None) == renewed


def test_restarted_timers_give_a_lock_its_full_lifetime() -> None:
    tree = Tree.new(0)
    for path in (b"priv", b"priv/lock", LOCK):
        tree.mkdir(path, 1, NOW, 0)
    tree.restart_lock_timers(500)
    assert not tree.lock_expired(LOCK, tree.lookup(LOCK), 620)
    assert tree.lock_expired(LOCK, tree.lookup(LOCK), 621)
