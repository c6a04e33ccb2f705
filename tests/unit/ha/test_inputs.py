"""pmxcfs wakes HA's daemons for the changes that matter to them, and they poll if it cannot."""

import errno
import math
import select

import pytest

from quorate.base.settings import Settings
from quorate.cfs.client import Cfs
from quorate.cluster import inputs as module
from quorate.cluster.inputs import Inputs
from quorate.ipc import codec, operations
from quorate.ipc.shared import SharedClient
from quorate.pmxcfs.ipc.connection import Peer
from quorate.pmxcfs.ipc.operations import Operations
from quorate.pmxcfs.ipc.watches import MAX_WATCHES, Watches
from tests.support.direct_client import DirectClient
from tests.support.ipc_vectors import Fixture, put

PATHS = ["ha/present", "ha/absent"]
ROOT = Peer(1, 0, 0, read_only=False)


class Node:
    def __init__(self, root):
        self.fixture, self.is_quorate = Fixture(), True
        self.tree = self.fixture.tree
        put(self.tree, b"ha/present", b"1")
        self.watches = Watches(lambda: self.tree, lambda: self.is_quorate)
        self.client = DirectClient(self.fixture)
        self.inputs = Inputs(Cfs(Settings(root=root), daemon=SharedClient(lambda: self.client)))

    def is_woken(self):
        self.watches.tick()
        return bool(select.select(self.inputs.sockets, [], [], 0)[0])


@pytest.fixture
def node(tmp_path):
    node = Node(tmp_path)
    with node.inputs.listening():
        yield node


@pytest.mark.parametrize(
    "change",
    [
        lambda node: node.tree.write(b"ha/present", 1, 0, 0, b"2", 0, True),
        lambda node: put(node.tree, b"ha/absent", b""),
        lambda node: setattr(node, "is_quorate", False),
    ],
    ids=["written", "created", "quorum"],
)
def test_change_wakes_the_daemon_once(node, change):
    node.client._operations = Operations(
        node.fixture.status, lambda: node.tree, print, watch=node.watches.add
    )
    node.inputs.versions(PATHS)
    put(node.tree, b"ha/other", b"1")
    assert (node.inputs.pause, node.is_woken()) == (math.inf, False)
    change(node)
    assert node.is_woken()
    node.inputs.versions(PATHS)
    assert not node.is_woken()


def test_older_pmxcfs_is_polled(node):
    assert node.inputs.versions(PATHS) is not None
    assert node.inputs.pause == module.POLL_SECONDS


def test_displaced_watch_gets_a_notice(node):
    for name in (node.inputs.sockets[0].getsockname()[1:], *(b"gone%d" % n for n in range(MAX_WATCHES))):
        assert node.watches.add(ROOT, request(operations.watch(name, PATHS))) == (0, b"")
    assert node.is_woken()


def test_only_root_watches(node):
    body = operations.watch(b"name", PATHS)
    assert node.watches.add(Peer(1, 33, 33, read_only=True), request(body))[0] == -errno.EPERM
    for damaged in (b"", b"name", b"\0path\0", body[:-1]):
        assert node.watches.add(ROOT, request(damaged))[0] == -errno.EINVAL


def request(body):
    return codec.pack_request(operations.Op.WATCH, body)
