"""Content written to a file while it is renamed, replaced or removed: it stays with the file.

A message names only a path, which may be another file's when it is delivered.
"""

from __future__ import annotations

import errno
import os

import pytest

from quorate.fuse import requests as r
from quorate.fuse.abi import Fattr
from quorate.pmxcfs.base.wire import FsMessage, FsOp
from tests.support.filesystem.fake_kernel import Kernel, setattr_body


def content(kernel: Kernel, path: bytes) -> bytes:
    entry = kernel.tree.lookup(path)
    assert entry is not None
    return entry.content()


def close(kernel: Kernel, fh: int) -> int:
    flush = kernel.ask("flush", 0, r.FlushIn(fh, 0))
    kernel.ask("release", 0, r.ReleaseIn(fh, 0, 0, 0))
    return flush


@pytest.mark.parametrize("flags", [os.O_WRONLY, os.O_WRONLY | os.O_SYNC])
def test_what_is_written_while_it_is_renamed_goes_along(flags: int) -> None:
    kernel = Kernel(b"old")
    fh = kernel.open(kernel.look_up(b"old"), flags)
    rename = kernel.ask("rename", 1, r.RenameIn(1, 0, b"old", b"new"))
    write = kernel.write(fh, 0, b"CONTENT", flags)
    flush = close(kernel, fh)
    kernel.cluster.deliver(1)
    kernel.cluster.remote(FsMessage(FsOp.CREATE, b"old"))
    kernel.cluster.deliver()
    assert [kernel.session.replies[rename], kernel.session.replies[flush]] == [b"", b""]
    assert isinstance(kernel.session.replies[write], bytes)
    assert (content(kernel, b"new"), content(kernel, b"old")) == (b"CONTENT", b"")


def test_all_that_is_written_while_it_is_renamed_goes_along() -> None:
    """Also what does not go into one message with the rest."""
    kernel = Kernel(b"old")
    nodeid = kernel.look_up(b"old")
    fh = kernel.open(nodeid, os.O_RDWR)
    kernel.ask("rename", 1, r.RenameIn(1, 0, b"old", b"new"))
    for offset, text in ((6, b"T"), (0, b"C"), (10, b"end")):
        assert isinstance(kernel.session.replies[kernel.write(fh, offset, text)], bytes)
    flush = close(kernel, fh)
    kernel.cluster.deliver()
    assert kernel.session.replies[flush] == b""
    assert content(kernel, b"new") == b"ContenT\0\0\0end"


def test_a_new_length_set_while_it_is_renamed_goes_along() -> None:
    kernel = Kernel(b"old")
    nodeid = kernel.look_up(b"old")
    fh = kernel.open(nodeid, os.O_RDWR)
    kernel.ask("rename", 1, r.RenameIn(1, 0, b"old", b"new"))
    kernel.write(fh, 0, b"C")
    truncate = kernel.ask("setattr", nodeid, setattr_body(Fattr.SIZE, size=4))
    kernel.cluster.deliver()
    assert isinstance(kernel.session.replies[truncate], bytes)
    assert content(kernel, b"new") == b"Cont"


def test_who_has_the_replaced_file_open_does_not_write_to_the_new_one() -> None:
    kernel = Kernel(b"f", b"f.tmp")
    fh = kernel.open(kernel.look_up(b"f"), os.O_WRONLY)
    kernel.write(fh, 0, b"before")
    kernel.ask("rename", 1, r.RenameIn(1, 0, b"f.tmp", b"f"))
    kernel.write(fh, 0, b"AFTER")
    flush = close(kernel, fh)
    kernel.cluster.deliver()
    assert kernel.session.replies[flush] == b""
    assert content(kernel, b"f") == b"content"


def test_nor_to_one_that_others_made_in_its_place() -> None:
    kernel = Kernel(b"f")
    fh = kernel.open(kernel.look_up(b"f"), os.O_WRONLY)
    kernel.ask("unlink", 1, r.UnlinkIn(b"f"))
    kernel.write(fh, 0, b"AFTER")
    flush = close(kernel, fh)
    kernel.cluster.deliver(1)
    kernel.cluster.remote(FsMessage(FsOp.CREATE, b"f"))
    kernel.cluster.deliver()
    assert kernel.session.replies[flush] == b""
    assert content(kernel, b"f") == b""


def test_a_rename_that_fails_leaves_the_content_where_it_was() -> None:
    kernel = Kernel(b"old", b"new")
    handles = [kernel.open(kernel.look_up(name), os.O_WRONLY) for name in (b"old", b"new")]
    kernel.ask("rename", 1, r.RenameIn(1, 0, b"old", b"new"))
    for fh in handles:
        kernel.write(fh, 0, b"%d" % fh)
    flushes = [close(kernel, fh) for fh in handles]
    _, refuse = kernel.cluster.sent.pop(0)
    refuse(-errno.EBUSY)
    kernel.cluster.deliver()
    assert [kernel.session.replies[flush] for flush in flushes] == [b"", b""]
    assert [content(kernel, name) for name in (b"old", b"new")] == [b"%dontent" % fh for fh in handles]


def test_times_set_while_it_is_renamed_go_along() -> None:
    kernel = Kernel(b"old")
    nodeid = kernel.look_up(b"old")
    kernel.ask("rename", 1, r.RenameIn(1, 0, b"old", b"new"))
    set_time = kernel.ask("setattr", nodeid, setattr_body(Fattr.MTIME, mtime=5))
    kernel.cluster.deliver()
    assert isinstance(kernel.session.replies[set_time], bytes)
    entry = kernel.tree.lookup(b"new")
    assert entry is not None
    assert entry.mtime == 5
