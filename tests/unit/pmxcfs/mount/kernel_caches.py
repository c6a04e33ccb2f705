"""The kernel's side of a mount with its caches: what it keeps of each answer, and drops when it is told.

As fs/fuse does it: names, attributes, pages and listings are kept until a notice names them. A process that
changes a directory locks it until it has its answer; notices wait for that. That a name does not exist may be
forgotten without a word.
"""

from __future__ import annotations

import errno
import os
from random import Random
from typing import Any, NamedTuple

from quorate.fuse import requests as r
from quorate.fuse.abi import ATTR, DIRENT_HEAD, ENTRY_HEAD, OPEN_OUT, Fattr, Fopen
from tests.support.filesystem.fake_kernel import Kernel

ENTRY = ENTRY_HEAD.size + ATTR.size
FIRST_TREE_NODEID = 64
LOCKING = ("create", "unlink", "rename")
GONE = (errno.EINTR, errno.ENOENT)


class Call(NamedTuple):
    kind: str
    unique: int
    nodeid: int
    body: Any


class Opened(NamedTuple):
    nodeid: int
    flags: int
    how: int


class CachingKernel(Kernel):
    """``ask`` and ``finish`` of `Kernel`, with caches."""

    def __init__(self, *paths: bytes) -> None:
        super().__init__(*paths)
        self.calls: list[Call] = []
        self.opened: dict[int, Opened] = {}
        self.lookups: dict[int, int] = {}
        self.names: dict[tuple[int, bytes], int] = {}
        self.attrs: dict[int, bytes] = {}
        self.pages: dict[int, bytes] = {}
        self.listings: dict[int, set[bytes]] = {}
        self._untaken: list[tuple[Any, ...]] = []

    # Calls of processes

    def request(self, kind: str, nodeid: int, body: Any) -> int:
        """Ask when no process locks a directory any more; 0 if one waits for ever."""
        if kind in (*LOCKING, "lookup", "readdirplus"):
            for _ in range(30):
                if not self.locked:
                    break
                self.pass_time()
                self.deliver(1)
        unique = self.ask(kind, nodeid, body)
        self.calls.append(Call(kind, unique, nodeid, body))
        self.take_answers()
        return unique

    def walk(self, path: bytes) -> tuple[int, int]:
        """Node ids of the directory and of what is there; 0: nothing."""
        parent, nodeid = 0, 1
        for name in path.split(b"/"):
            if not nodeid:
                return 0, 0
            answer = self.session.replies[self.request("lookup", nodeid, r.LookupIn(name))]
            parent, nodeid = nodeid, ENTRY_HEAD.unpack_from(answer)[0] if isinstance(answer, bytes) else 0
        return parent, nodeid

    def read_pages(self, fh: int) -> None:
        """Through the page cache, if the file was opened so."""
        nodeid, flags, how = self.opened[fh]
        if not how & Fopen.DIRECT_IO and not flags & os.O_ACCMODE and nodeid not in self.pages:
            self.pages[nodeid] = self.read(fh, 4096)

    def close(self, fh: int) -> None:
        self.opened.pop(fh)
        self.request("flush", 0, r.FlushIn(fh, 0))
        self.request("release", 0, r.ReleaseIn(fh, 0, 0, 0))

    # What happens meanwhile

    @property
    def locked(self) -> bool:
        return any(call.kind in LOCKING for call in self.calls)

    def deliver(self, count: int = 1000) -> None:
        while self.cluster.sent and count:
            self.cluster.deliver(1)
            self.take_answers()
            count -= 1

    def pass_time(self) -> None:
        self.clock += 1.1
        self.mount.push_old()
        self.mount.answer_interrupted()
        self.take_answers()

    def interrupt(self, random: Random) -> None:
        for call in self.calls:
            if random.random() < 0.5:
                self.mount.interrupted(r.Request(0, call.unique, call.nodeid, 0, 0, 7, call.body))

    def forget_absent(self) -> None:
        """Memory is short."""
        self.names = {key: nodeid for key, nodeid in self.names.items() if nodeid}

    def take_notices(self) -> None:
        self._untaken += self.notices()
        if self.locked:
            return
        untaken, self._untaken = self._untaken, []
        for kind, nodeid, *more in untaken:
            if kind in ("name", "delete"):
                if self.names.pop((nodeid, more[-1]), None) is not None:
                    self._directory_changed(nodeid)
                continue
            self.attrs.pop(nodeid, None)
            if kind == "data":
                self.pages.pop(nodeid, None)
                self.listings.pop(nodeid, None)

    # Answers

    def take_answers(self) -> None:
        for call in [call for call in self.calls if call.unique in self.session.replies]:
            self.calls.remove(call)
            answer = self.session.replies[call.unique]
            if isinstance(answer, bytes):
                getattr(self, f"_after_{call.kind}", lambda call, answer: None)(call, answer)
            elif answer == errno.EINTR and call.kind in ("setattr", "open"):
                self._content_changed(call.nodeid)
            elif answer in GONE and call.kind in LOCKING:
                for name in (getattr(call.body, field, b"") for field in ("name", "oldname")):
                    self.names.pop((call.nodeid, name), None)
                if call.kind == "rename":
                    self.names.pop((call.body.newdir, call.body.newname), None)

    def _after_lookup(self, call: Call, answer: bytes) -> None:
        self._learn(call.nodeid, call.body.name, answer)

    def _after_create(self, call: Call, answer: bytes) -> None:
        nodeid = self._learn(call.nodeid, call.body.name, answer)
        self._directory_changed(call.nodeid)
        self._open(nodeid, call.body.flags, answer[ENTRY:])

    def _after_open(self, call: Call, answer: bytes) -> None:
        self._open(call.nodeid, call.body.flags, answer)

    def _after_write(self, call: Call, answer: bytes) -> None:
        self._content_changed(self.opened[call.body.fh].nodeid)

    def _after_setattr(self, call: Call, answer: bytes) -> None:
        self.attrs.pop(call.nodeid, None)
        if call.body.valid & Fattr.SIZE:
            self.pages.pop(call.nodeid, None)

    def _after_unlink(self, call: Call, answer: bytes) -> None:
        self.attrs.pop(self.names.pop((call.nodeid, call.body.name), 0), None)
        self._directory_changed(call.nodeid)

    def _after_rename(self, call: Call, answer: bytes) -> None:
        moved = self.names.pop((call.nodeid, call.body.oldname), 0)
        replaced = self.names.pop((call.body.newdir, call.body.newname), 0)
        if moved:
            self.names[call.body.newdir, call.body.newname] = moved
        for nodeid in (moved, replaced):
            self.attrs.pop(nodeid, None)
        for nodeid in (call.nodeid, call.body.newdir):
            self._directory_changed(nodeid)

    def _after_readdirplus(self, call: Call, answer: bytes) -> None:
        names = set()
        while answer:
            _, _, length, _ = DIRENT_HEAD.unpack_from(answer, ENTRY)
            start = ENTRY + DIRENT_HEAD.size
            name = answer[start : start + length]
            names.add(name)
            if name not in (b".", b".."):
                self._learn(call.nodeid, name, answer)
            answer = answer[start + (length + 7 & ~7) :]
        self.listings[call.nodeid] = names

    def _learn(self, parent: int, name: bytes, answer: bytes) -> int:
        nodeid, _, name_valid, attr_valid, _, _ = ENTRY_HEAD.unpack_from(answer)
        if name_valid:
            self.names[parent, name] = nodeid
        if nodeid >= FIRST_TREE_NODEID:
            self.lookups[nodeid] = self.lookups.get(nodeid, 0) + 1
            self.attrs.pop(nodeid, None)
            if attr_valid > 1:  # a provisional second is over soon
                self.attrs[nodeid] = answer[ENTRY_HEAD.size : ENTRY]
        return int(nodeid)

    def _open(self, nodeid: int, flags: int, answer: bytes) -> None:
        fh, how = OPEN_OUT.unpack(answer)
        self.opened[fh] = Opened(nodeid, flags, how)
        if not how & Fopen.KEEP_CACHE:
            self.pages.pop(nodeid, None)
        if flags & os.O_TRUNC:
            self._content_changed(nodeid)

    def _content_changed(self, nodeid: int) -> None:
        self.attrs.pop(nodeid, None)
        self.pages.pop(nodeid, None)

    def _directory_changed(self, nodeid: int) -> None:
        self.attrs.pop(nodeid, None)
        self.listings.pop(nodeid, None)
