"""Content that waited while this node was away goes to the file that it was written for, or nowhere."""

from __future__ import annotations

import errno
import os

import pytest

from quorate.fuse import requests as r
from quorate.pmxcfs.base.wire import FsMessage, FsOp
from tests.support.filesystem.fake_kernel import NOW, Kernel
from tests.unit.pmxcfs.replication.playbook import EPOCH_START, Node, Ring, tree_of


def file_with(content, writer):
    def build(tree):
        tree.create(b"f", writer, EPOCH_START, EPOCH_START)
        tree.write(b"f", writer, EPOCH_START, EPOCH_START, content, 0, True)

    return build


def touched(tree):
    """What another node does besides, so that its state is the newer one."""
    for _ in range(5):
        tree.set_mtime(b"f", 1, EPOCH_START, EPOCH_START)


@pytest.mark.parametrize(
    ("same", "content", "result"), [(False, b"theirs", -errno.ESTALE), (True, b"new", 3)]
)
def test_a_file_that_another_node_made_meanwhile_keeps_its_content(same, content, result):
    """Both nodes made the file, each for itself; the one with the older state goes on writing to its own."""
    theirs = tree_of(file_with(b"theirs", 1))
    mine = tree_of(file_with(b"theirs", 1))
    if not same:
        mine = tree_of(lambda tree: (tree.mkdir(b"d", 2, 1, 1), file_with(b"mine", 2)(tree)))
    touched(theirs)
    leader, returning = Node(1, theirs), Node(2, mine)
    ring = Ring(leader, returning)
    ring.take(2, returning.submit(FsMessage(FsOp.WRITE, b"f", None, b"new", 0, True)))
    ring.confchg(1, 2, joined=(1, 2))
    ring.run()
    assert ring.results == {"request": result}
    for node in (leader, returning):
        assert node.tree.lookup(b"f").content() == content


def test_an_open_file_does_not_become_the_one_that_others_gave_its_number() -> None:
    """A node was made writable on its own, and comes back; a program still has a file open that is gone."""
    mine, theirs = Kernel(b"mine"), Kernel(b"theirs")
    number, fh = mine.tree.by_inode[2].inode, mine.open(mine.look_up(b"mine"), os.O_WRONLY)
    assert theirs.tree.by_inode[number].name == b"theirs"
    theirs.tree.mkdir(b"newer", 2, NOW, NOW)
    theirs.tree.take_changes()
    mine.mount.taken_over(mine.tree, theirs.tree)
    mine.cluster.tree = theirs.tree
    mine.write(fh, 0, b"by mistake")
    mine.call("flush", 0, r.FlushIn(fh, 0))
    entry = theirs.tree.lookup(b"theirs")
    assert entry is not None
    assert entry.data == b"content"
