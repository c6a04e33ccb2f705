"""What callers are told, and what is stored then: truncation, the largest file, times, refused renames."""

from __future__ import annotations

import errno
import itertools
import os

import pytest

from quorate.fuse import requests as r
from quorate.fuse.abi import ENTRY_HEAD
from quorate.pmxcfs.mount.write_buffer import MAX_FILE_SIZE
from quorate.pmxcfs.tree.entry import Entry
from tests.support.filesystem.fake_kernel import NOW, Kernel


def entry(kernel: Kernel, path: bytes) -> Entry:
    found = kernel.tree.lookup(path)
    assert found is not None
    return found


# Opened for reading alone: neither a write nor a flush follows


def test_a_truncating_open_for_reading_is_answered_when_it_is_stored() -> None:
    kernel = Kernel(b"f")
    unique = kernel.ask("open", kernel.look_up(b"f"), r.OpenIn(os.O_RDONLY | os.O_TRUNC, 0))
    assert unique not in kernel.session.replies
    kernel.cluster.deliver()
    assert isinstance(kernel.session.replies[unique], bytes)
    assert entry(kernel, b"f").size == 0


def test_a_truncating_open_that_fails_opens_nothing() -> None:
    kernel = Kernel(b"f")
    unique = kernel.ask("open", kernel.look_up(b"f"), r.OpenIn(os.O_RDONLY | os.O_TRUNC, 0))
    (_, done) = kernel.cluster.sent.pop()
    done(-errno.EBUSY)
    assert kernel.session.replies[unique] == errno.EBUSY
    assert entry(kernel, b"f").size == 7


@pytest.mark.parametrize("known", [False, True])
def test_a_file_made_by_an_open_for_reading_is_there_when_that_returns(known: bool) -> None:
    """As flock(1) makes its lock file."""
    kernel = Kernel(*([b"f"] if known else []))
    unique, answer, _ = kernel.create(b"f", os.O_RDONLY | os.O_TRUNC)
    assert answer is None
    kernel.cluster.deliver()
    assert isinstance(kernel.session.replies[unique], bytes)
    assert entry(kernel, b"f").size == 0


# The largest file


def test_a_line_that_would_pass_the_limit_is_refused_as_a_whole() -> None:
    kernel = Kernel(b"log")
    fh = kernel.open(kernel.look_up(b"log"), os.O_WRONLY | os.O_TRUNC)
    line = b"x" * 1000
    for number in range(MAX_FILE_SIZE // len(line)):
        assert isinstance(kernel.session.replies[kernel.write(fh, number * 1000, line)], bytes)
    assert kernel.session.replies[kernel.write(fh, 1_048_000, line)] == errno.EFBIG
    kernel.call("flush", 0, r.FlushIn(fh, 0))
    assert entry(kernel, b"log").size == 1_048_000


@pytest.mark.parametrize(("flags", "between"), [(os.O_APPEND, False), (0, True)])
def test_a_line_behind_a_large_write_is_refused_as_a_whole(flags: int, between: bool) -> None:
    """The kernel sends a call of more than 1 MiB in parts, which look the same but for these two."""
    kernel = Kernel(b"log")
    fh = kernel.open(kernel.look_up(b"log"), os.O_WRONLY | os.O_TRUNC | flags)
    large = MAX_FILE_SIZE - 100
    assert isinstance(kernel.session.replies[kernel.write(fh, 0, b"x" * large, flags=flags)], bytes)
    if between:
        kernel.call("flush", 0, r.FlushIn(fh, 0))
    assert kernel.session.replies[kernel.write(fh, large, b"y" * 200, flags=flags)] == errno.EFBIG
    kernel.call("flush", 0, r.FlushIn(fh, 0))
    assert entry(kernel, b"log").size == large


# Times


def test_a_files_time_is_that_of_the_last_write_whenever_it_is_sent() -> None:
    kernel = Kernel(b"f")
    nodeid = kernel.look_up(b"f")
    fh = kernel.open(nodeid, os.O_WRONLY)
    kernel.cluster.now = NOW + 10
    kernel.write(fh, 0, b"text")
    shown = kernel.mtime(nodeid)
    kernel.cluster.now = NOW + 13
    kernel.call("flush", 0, r.FlushIn(fh, 0))
    assert (shown, kernel.mtime(nodeid), entry(kernel, b"f").mtime) == (NOW + 10,) * 3


@pytest.mark.parametrize("written", [False, True])
def test_a_new_files_time_does_not_move_when_it_is_closed(written: bool) -> None:
    kernel = Kernel()
    _, answer, fh = kernel.create(b"new")
    assert isinstance(answer, bytes)
    nodeid = ENTRY_HEAD.unpack_from(answer)[0]
    if written:
        kernel.write(fh, 0, b"text")
    kernel.cluster.now = NOW + 3
    unsent = kernel.mtime(nodeid)
    kernel.call("flush", 0, r.FlushIn(fh, 0))
    assert (unsent, kernel.mtime(nodeid), entry(kernel, b"new").mtime) == (NOW, NOW, NOW)


def test_an_unlinked_file_keeps_its_time() -> None:
    kernel = Kernel(b"f")
    nodeid = kernel.look_up(b"f")
    fh = kernel.open(nodeid, os.O_RDWR)
    kernel.call("unlink", 1, r.UnlinkIn(b"f"))
    kernel.cluster.now = NOW + 3
    assert kernel.mtime(nodeid) == NOW
    kernel.write(fh, 0, b"text")
    kernel.cluster.now = NOW + 5
    assert kernel.mtime(nodeid) == NOW + 3


# Refusals

TREE = [
    *(b"file", b"other", b"empty/", b"vacant/", b"full/", b"full/x", b"priv/", b"priv/lock/"),
    *(b"priv/lock/l/", b"priv/lock/taken/", b"priv/lock/held/", b"priv/lock/held/x", b"priv/lock/file"),
    *(b"nodes/", b"nodes/n/", b"nodes/n/qemu-server/", b"nodes/n/qemu-server/7.conf"),
]
SOURCES = (b"file", b"empty", b"full", b"priv/lock/l", b"priv/lock/held", b"priv/lock/file", b"priv/lock")
TARGETS = (
    *(b"absent", b"other", b"vacant", b"full", b"priv/lock/taken", b"priv/lock/new", b"priv/lock/held"),
    *(b"nodes/n/qemu-server", b"nodes/n/qemu-server/8.conf"),
)


def rename(kernel: Kernel, path: bytes, to: bytes) -> int:
    """The errno, 0 for success."""
    (old, _, oldname), (new, _, newname) = path.rpartition(b"/"), to.rpartition(b"/")
    parents = [kernel.look_up(each) if each else 1 for each in (old, new)]
    answer = kernel.call("rename", parents[0], r.RenameIn(parents[1], 0, oldname, newname))
    return answer if isinstance(answer, int) else 0


@pytest.mark.parametrize(("path", "to"), [*itertools.product(SOURCES, TARGETS)])
def test_what_the_tree_refuses_to_rename_is_refused_with_its_reason(path: bytes, to: bytes) -> None:
    """But for what the kernel compares itself, before anybody is asked: the types."""
    if path == to:
        return
    kernel, replica = Kernel(*TREE), Kernel(*TREE)
    source, target = entry(kernel, path), kernel.tree.lookup(to)
    wanted = -min(replica.tree.rename(path, to, 1, NOW, NOW), 0)
    got = rename(kernel, path, to)
    if target is not None and source.type != target.type:
        assert got in (errno.EISDIR, errno.ENOTDIR, errno.EACCES, errno.ENOTEMPTY)
    elif wanted:
        assert got == wanted
    else:
        assert got in (0, errno.EACCES)  # a directory in a guest's place is refused here alone


def test_a_lock_is_not_renamed_onto_a_directory_with_files() -> None:
    assert rename(Kernel(*TREE), b"priv/lock/held", b"full") == errno.EACCES


@pytest.mark.parametrize("call", ["rmdir", "rename"])
def test_a_directory_with_a_file_in_the_making_is_not_empty(call: str) -> None:
    kernel = Kernel(b"d/", b"other/")
    directory = kernel.look_up(b"d")
    kernel.ask("create", directory, r.CreateIn(os.O_WRONLY | os.O_CREAT, 0o600, 0, 0, b"new"))
    body = r.UnlinkIn(b"d") if call == "rmdir" else r.RenameIn(1, 0, b"other", b"d")
    unique = kernel.ask(call, 1, body)
    kernel.cluster.deliver()
    assert kernel.session.replies[unique] == errno.ENOTEMPTY
    assert kernel.tree.lookup(b"d/new") is not None


# Signals: the kernel is told EINTR, and learns nothing from an answer that comes later


def interrupt(kernel: Kernel, unique: int) -> None:
    """The process got a signal, and waits no longer."""
    request = r.Request(0, unique, 1, 0, 0, 7, None)  # type: ignore[arg-type]
    kernel.mount.interrupted(request)
    kernel.clock += 2
    kernel.mount.answer_interrupted()
    assert kernel.session.replies[unique] == errno.EINTR


@pytest.mark.parametrize(
    ("call", "body", "told"),
    [
        ("rename", r.RenameIn(1, 0, b"f", b"g"), [("attr", 64), ("name", 1, b"f"), ("name", 1, b"g")]),
        ("unlink", r.UnlinkIn(b"f"), [("delete", 1, 64, b"f"), ("attr", 64)]),
        ("mkdir", r.MkdirIn(0o755, 0, b"g"), [("name", 1, b"g")]),
        ("create", r.CreateIn(os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, 0, 0, b"g"), [("name", 1, b"g")]),
    ],
)
def test_what_an_interrupted_call_did_is_told_to_the_kernel(
    call: str, body: object, told: list[tuple[object, ...]]
) -> None:
    kernel = Kernel(b"f")
    kernel.look_up(b"f")
    kernel.ask("lookup", 1, r.LookupIn(b"g"))
    interrupt(kernel, kernel.ask(call, 1, body))
    kernel.cluster.deliver()
    assert kernel.notices() == told


@pytest.mark.parametrize("name", [b"f", b"new"])
def test_an_interrupted_open_leaves_no_open_file(name: bytes) -> None:
    kernel = Kernel(b"f")
    body = r.CreateIn(os.O_RDONLY | os.O_TRUNC | os.O_CREAT, 0o600, 0, 0, name)
    interrupt(kernel, kernel.ask("create", 1, body))
    kernel.cluster.deliver()
    assert [each.nodeid for each in kernel.mount.space.inodes] == [1]
