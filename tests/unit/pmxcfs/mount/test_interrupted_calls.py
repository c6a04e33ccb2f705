"""What a call that a signal ended leaves behind when its answer comes after all: nothing."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable

import pytest

from quorate.fuse import requests as r
from quorate.fuse.abi import ROOT_ID
from tests.support.filesystem.fake_kernel import Kernel

CREATE = r.CreateIn(os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, 0, 0, b"f")


def interrupt(kernel: Kernel, unique: int, body: r.Body) -> None:
    kernel.mount.interrupted(r.Request(0, unique, ROOT_ID, 0, 0, 7, body))
    kernel.clock += 2
    kernel.mount.answer_interrupted()
    assert kernel.session.replies[unique] == errno.EINTR


@pytest.mark.parametrize(("name", "body"), [("create", CREATE), ("mkdir", r.MkdirIn(0o755, 0, b"f"))])
def test_an_answer_that_nobody_hears_leaves_no_handle_and_no_inode(
    monkeypatch: pytest.MonkeyPatch, name: str, body: r.Body
) -> None:
    """The kernel gives back only what it was told of."""
    kernel = Kernel()
    safe: list[Callable[[int], None]] = []
    monkeypatch.setattr(kernel.cluster, "when_safe", safe.append)
    unique = kernel.ask(name, ROOT_ID, body)
    kernel.cluster.deliver()
    interrupt(kernel, unique, body)
    safe.pop()(0)
    assert kernel.tree.lookup(b"f") is not None
    assert list(kernel.mount.space.inodes.by_nodeid) == [ROOT_ID]


def test_a_listing_that_nobody_hears_is_not_made() -> None:
    kernel = Kernel()
    kernel.create(b"f")
    body = r.ReadIn(0, 0, 4096, 0, 0, 0)
    unique = kernel.ask("readdirplus", ROOT_ID, body)
    interrupt(kernel, unique, body)
    before = next(iter(kernel.mount.space.inodes.root.making.values())).lookups  # type: ignore[union-attr]
    kernel.cluster.deliver()
    inode = kernel.mount.space.inodes.by_inode[2]
    assert inode.lookups == before


@pytest.mark.parametrize("late", [False, True], ids=["before the delivery", "after it"])
def test_the_size_is_asked_for_again_after_an_open_that_emptied_the_file(
    monkeypatch: pytest.MonkeyPatch, *, late: bool
) -> None:
    """The kernel learns of the truncation only by the answer to open."""
    kernel = Kernel(b"f")
    file = kernel.look_up(b"f")
    safe: list[Callable[[int], None]] = []
    if late:
        monkeypatch.setattr(kernel.cluster, "when_safe", safe.append)
    body = r.OpenIn(os.O_RDONLY | os.O_TRUNC, 0)
    unique = kernel.ask("open", file, body)
    if late:
        kernel.cluster.deliver()
    interrupt(kernel, unique, body)
    assert not late or kernel.notices() == []
    kernel.cluster.deliver()
    for then in safe:
        then(0)
    assert file in [notice[1] for notice in kernel.notices() if notice[0] in ("attr", "data")]
    assert kernel.attributes(file)[1] == 0


@pytest.mark.parametrize(("name", "body"), [("create", CREATE), ("mkdir", r.MkdirIn(0o755, 0, b"f"))])
def test_a_name_is_looked_for_again_after_a_call_that_made_it(
    monkeypatch: pytest.MonkeyPatch, name: str, body: r.Body
) -> None:
    """The kernel was told before that there is none, and keeps that for a day."""
    kernel = Kernel()
    kernel.call("lookup", ROOT_ID, r.LookupIn(b"f"))
    safe: list[Callable[[int], None]] = []
    monkeypatch.setattr(kernel.cluster, "when_safe", safe.append)
    unique = kernel.ask(name, ROOT_ID, body)
    kernel.cluster.deliver()
    interrupt(kernel, unique, body)
    kernel.notices()
    safe.pop()(0)
    assert ("name", ROOT_ID, b"f") in kernel.notices()
