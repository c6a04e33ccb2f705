"""A lock counts as witnessed only after a renewal that the daemon received while it was in sync."""

import errno
from types import SimpleNamespace

import pytest

from quorate.ipc.codec import REQUEST_BYTES
from quorate.pmxcfs.ipc.locks import LockOperations
from quorate.pmxcfs.tree.tree import Tree


@pytest.mark.parametrize(("in_sync_since", "result"), [(9, 0), (10, -errno.ENOENT), (None, -errno.ENOENT)])
def test_timer_that_started_while_catching_up_is_not_witnessed(in_sync_since, result):
    tree = Tree.new(0)
    for path in (b"priv", b"priv/lock", b"priv/lock/a"):
        tree.mkdir(path, 2, 0, 10)
    locks = LockOperations(
        lambda: tree, lambda: 1, lambda: 50, lambda _: 0, in_sync_since=lambda: in_sync_since
    )
    assert locks.get_witnessed(SimpleNamespace(read_only=False), bytes(REQUEST_BYTES) + b"a\0")[0] == result
