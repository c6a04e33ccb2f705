"""Whatever processes, other nodes, signals and the quorum do: in the end nothing in the kernel's caches is
out of date, and nothing stays here that the kernel has given back."""

from __future__ import annotations

import os
from random import Random

import pytest

from quorate.fuse import requests as r
from quorate.fuse.abi import ROOT_ID, Fattr
from quorate.pmxcfs.base.wire import FsMessage, FsOp
from quorate.pmxcfs.mount.inodes import Directory, File
from tests.support.filesystem.fake_kernel import setattr_body
from tests.unit.pmxcfs.mount.kernel_caches import CachingKernel

SEEDS = 500
NAMES = (b"a", b"b", b"c", b"d/a", b"d/b", b"e")
FLAGS = (os.O_RDONLY, os.O_WRONLY, os.O_RDWR, os.O_WRONLY | os.O_TRUNC, os.O_WRONLY | os.O_SYNC)


def process(kernel: CachingKernel, random: Random) -> None:
    """One call, of a process that has several files open."""
    path, flags = random.choice(NAMES), random.choice(FLAGS)
    name = path.rpartition(b"/")[2]
    parent, nodeid = kernel.walk(path)
    what = random.choice(("open", "open", "create", "unlink", "rename", "truncate", "time", "list"))
    if what == "create" or not nodeid:
        flags |= random.choice((os.O_CREAT, os.O_CREAT | os.O_EXCL))
        kernel.request("create", parent, r.CreateIn(flags, 0o600, 0, 0, name))
    elif what == "open":
        kernel.request("open", nodeid, r.OpenIn(flags, 0))
    elif what == "unlink":
        kernel.request("unlink", parent, r.UnlinkIn(name))
    elif what == "rename":
        to = random.choice([other for other in NAMES if other != path])
        newdir, _ = kernel.walk(to)
        kernel.request("rename", parent, r.RenameIn(newdir, 0, name, to.rpartition(b"/")[2]))
    elif what == "truncate":
        kernel.request("setattr", nodeid, setattr_body(Fattr.SIZE, size=random.randrange(12)))
    elif what == "time":
        kernel.request("setattr", nodeid, setattr_body(Fattr.MTIME, mtime=5))
    else:
        kernel.request("readdirplus", ROOT_ID, r.ReadIn(0, 0, 4096, 0, 0, 0))


def use(kernel: CachingKernel, random: Random) -> None:
    """One call on an open file."""
    if not kernel.opened:
        return
    fh = random.choice(list(kernel.opened))
    if any(getattr(call.body, "fh", 0) == fh for call in kernel.calls):
        return
    what = random.choice(("read", "write", "write", "close"))
    if what == "read":
        kernel.read_pages(fh)
    elif what == "close":
        kernel.close(fh)
    elif kernel.opened[fh].flags & os.O_ACCMODE:
        data = bytes([random.randrange(65, 90)]) * random.randrange(1, 9)
        offset, flags = random.randrange(12), kernel.opened[fh].flags
        kernel.request("write", 0, r.WriteIn(fh, offset, 0, 0, flags, data))


def others(kernel: CachingKernel, random: Random) -> None:
    """A change by another node."""
    path, to = random.sample(NAMES, 2)
    op = random.choice((FsOp.CREATE, FsOp.WRITE, FsOp.DELETE, FsOp.RENAME))
    data = b"theirs" if op is FsOp.WRITE else b""
    kernel.cluster.remote(FsMessage(op, path, to if op is FsOp.RENAME else None, data, 0, op is FsOp.WRITE))


def change_quorum(kernel: CachingKernel) -> None:
    kernel.cluster.quorate = not kernel.cluster.quorate
    kernel.mount.quorum_changed()


def calm_down(kernel: CachingKernel) -> None:
    """All files are closed, and everything is delivered."""
    if not kernel.cluster.quorate:
        change_quorum(kernel)
    for _ in range(30):
        kernel.deliver()
        for fh in list(kernel.opened):
            kernel.close(fh)
        kernel.pass_time()
        if not (kernel.calls or kernel.cluster.sent or kernel.opened):
            break
    kernel.take_notices()
    assert not kernel.calls


def check(kernel: CachingKernel) -> None:
    inodes = kernel.mount.space.inodes.by_nodeid
    virtual = set(kernel.mount.space.virtual.by_name)
    for (parent, name), nodeid in kernel.names.items():
        directory = inodes.get(parent)
        if isinstance(directory, Directory) and directory.entry is not None and name not in virtual:
            assert directory.entry.children is not None
            entry, known = directory.entry.children.get(name), inodes.get(nodeid)
            # What is gone is answered with ESTALE, and the kernel looks again.
            assert (known.entry if known is not None else None) is entry or (nodeid and known is None), name
    for nodeid, attr in kernel.attrs.items():
        inode = inodes.get(nodeid)
        if inode is not None and inode.entry is not None:
            inode.attr = None
            assert attr == kernel.mount.space.attributes(inode)[0], inode.entry
    for nodeid, pages in kernel.pages.items():
        inode = inodes.get(nodeid)
        if isinstance(inode, File) and inode.entry is not None:
            assert pages == inode.entry.content(), inode.entry
    for nodeid, names in kernel.listings.items():
        inode = inodes[nodeid]
        assert inode.entry is not None
        assert inode.entry.children is not None
        assert names - virtual == {b".", b"..", *inode.entry.children}


def play(seed: int) -> CachingKernel:
    random = Random(seed)
    kernel = CachingKernel(b"d/", b"a", b"d/b")
    events = (
        *[lambda: process(kernel, random)] * 6,
        *[lambda: use(kernel, random)] * 6,
        *[lambda: others(kernel, random)] * 3,
        *[lambda: kernel.deliver(random.randrange(1, 5))] * 3,
        kernel.take_notices,
        kernel.pass_time,
        kernel.forget_absent,
        lambda: kernel.interrupt(random),
        lambda: change_quorum(kernel),
    )
    for _ in range(random.randrange(5, 60)):
        random.choice(events)()
    calm_down(kernel)
    return kernel


@pytest.mark.parametrize("start", range(0, SEEDS, 100))
def test_nothing_is_out_of_date_and_nothing_stays(start: int) -> None:
    for seed in range(start, start + 100):
        kernel = play(seed)
        check(kernel)
        for nodeid, count in kernel.lookups.items():
            kernel.ask("forget", nodeid, r.ForgetIn(count))
        # What is in the tree may have an inode that the kernel does not know: one, until it is removed.
        inodes = kernel.mount.space.inodes
        left = [inode for inode in inodes if inode.in_use or inode.removed]
        assert left == [inodes.root], f"seed {seed}"
