"""A directory that is slow, nearly full or hanging on demand, and that reports what was never flushed.

    with faulty_storage(tmp_path / "data") as disk:          # on this machine
    with faulty_storage("/mnt/data", node=lab.nodes[1]) as disk:
        disk.set(rate=3 << 20, free=150 << 20)               # at any time, also while files are open
        disk.set(hang="writes")
        disk.reset()
        assert disk.unflushed() == []

It is a FUSE file system that passes everything through to a temporary directory, so sparse files, O_DIRECT
and locks work. This file is also the server: it imports nothing from the tests, takes commands on standard
input, and unmounts and deletes its files when that is closed.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import json
import os
import select
import stat
import subprocess
import sys
import tempfile
import time
from collections import deque
from collections.abc import Iterator
from pathlib import Path

from quorate.fuse import Fattr, InitOptions, Opcode, Operations, Session, SessionEnded, replies
from quorate.fuse.abi import NO_REPLY, ROOT_ID

HEALTHY = {"rate": None, "free": None, "hang": None, "killable": True, "fallocate": True}
NODE_PYTHON = "/opt/quorate/.venv/bin/python"
REPLY_TIMEOUT = 60.0
"""Seconds for the server to start, answer or exit on a busy machine."""

_WRITES = {Opcode.WRITE, Opcode.FSYNC, Opcode.FALLOCATE}
_NEVER_HELD = {*NO_REPLY, Opcode.RELEASE, Opcode.RELEASEDIR, Opcode.FLUSH}
_PUNCH_HOLE = 2
_libc = ctypes.CDLL(None, use_errno=True)
_libc.fallocate.argtypes = (ctypes.c_int, ctypes.c_int, ctypes.c_int64, ctypes.c_int64)


class FaultyStorage:
    """Controls one mounted directory. Each method returns when the server has applied it."""

    def __init__(self, path, server):
        self.path = Path(path)
        self._server = server

    def set(self, **faults):
        """Change the given faults and keep the others.

        rate: bytes written per second, or None. free: bytes that can still be allocated from now on, or None.
        hang: "writes" (write, fsync, fallocate), "all" or None; held requests continue when it is lifted.
        killable: whether a signal ends a held request, as on NFS; if False the process stays in state D.
        fallocate: False answers EOPNOTSUPP, as NFS 3 does.
        """
        assert faults.keys() <= HEALTHY.keys(), faults
        assert faults.get("hang") in (None, "writes", "all"), faults
        self._request(faults)

    def reset(self):
        """Lift all faults."""
        self.set(**HEALTHY)

    def written(self):
        """Return the number of bytes written since the mount."""
        return self._request({})["written"]

    def held(self):
        """Return the number of requests that hang or wait for the rate limit."""
        return self._request({})["held"]

    def unflushed(self):
        """List what a power failure could lose: files with changes, and directories ("images/100/") with new
        entries, that were not fsynced since."""
        return self._request({})["unflushed"]

    def deletions(self):
        """Map each file that was deleted to what `unflushed` would have returned just afterwards."""
        return self._request({})["deletions"]

    def _request(self, faults):
        self._server.stdin.write(json.dumps(faults) + "\n")
        self._server.stdin.flush()
        assert select.select([self._server.stdout], [], [], REPLY_TIMEOUT)[0], "the FUSE server is silent"
        line = self._server.stdout.readline()
        assert line.startswith("{"), f"the FUSE server failed: {line}{self._server.stdout.read()}"
        return json.loads(line)


@contextlib.contextmanager
def faulty_storage(path, *, node=None, **faults) -> Iterator[FaultyStorage]:
    """Mount an empty directory at ``path``, here or in a lab node. ``faults``: see `FaultyStorage.set`."""
    if node is None:
        pipe = subprocess.PIPE
        argv = [sys.executable, __file__, str(path)]
        server = subprocess.Popen(argv, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True)
    else:
        server = node.start_process([NODE_PYTHON, "-c", Path(__file__).read_text(), str(path)])
    with server:
        try:
            storage = FaultyStorage(path, server)
            storage.set(**faults)
            yield storage
        finally:
            with contextlib.suppress(BrokenPipeError):  # the node lost power
                server.stdin.close()
            try:
                server.wait(REPLY_TIMEOUT)
            except subprocess.TimeoutExpired:
                server.kill()
                raise


class _Passthrough(Operations):
    """Regular files and directories of ``backing``. A node ID is an inode number with an open descriptor."""

    def __init__(self, backing):
        self.backing = backing
        self.faults = dict(HEALTHY)
        self.fds = {ROOT_ID: os.open(backing, os.O_RDONLY)}
        self.lookups = {}
        self.dirty = set()
        self.deletions = {}
        self.written = 0

    def unflushed(self):
        statuses = {node: os.fstat(self.fds[node]) for node in self.dirty}
        return sorted(
            self._name(node) + ("/" if stat.S_ISDIR(status.st_mode) else "")
            for node, status in statuses.items()
            if status.st_nlink
        )

    def lookup(self, request, body):
        return self._entry(request.nodeid, body.name)[1]

    def forget(self, request, body):
        self._forget(request.nodeid, body.nlookup)

    def batch_forget(self, request, body):
        for node, count in body.items:
            self._forget(node, count)

    def getattr(self, request, body):
        return replies.attr_out(self._attr(request.nodeid), 0)

    def setattr(self, request, body):
        fd = self.fds[request.nodeid]
        if body.valid & Fattr.SIZE:
            with self._changing(request.nodeid):
                os.ftruncate(fd, body.size)
        if body.valid & Fattr.MODE:
            os.fchmod(fd, stat.S_IMODE(body.mode))
        if body.valid & Fattr.MTIME:
            os.utime(fd, None if body.valid & Fattr.MTIME_NOW else (body.mtime, body.mtime))
        return self.getattr(request, body)

    def mkdir(self, request, body):
        os.mkdir(body.name, stat.S_IMODE(body.mode), dir_fd=self.fds[request.nodeid])
        self.dirty.add(request.nodeid)
        return self.lookup(request, body)

    def create(self, request, body):
        os.mknod(body.name, body.mode, dir_fd=self.fds[request.nodeid])
        self.dirty.add(request.nodeid)
        return replies.create_out(self.lookup(request, body), 0)

    def unlink(self, request, body):
        parent = self.fds[request.nodeid]
        blocks = os.stat(body.name, dir_fd=parent).st_blocks
        os.unlink(body.name, dir_fd=parent)
        self._account(-blocks)
        self.deletions[str(Path(self._name(request.nodeid), os.fsdecode(body.name)))] = self.unflushed()
        return b""

    def rmdir(self, request, body):
        os.rmdir(body.name, dir_fd=self.fds[request.nodeid])
        return b""

    def rename(self, request, body):
        old, new = self.fds[request.nodeid], self.fds[body.newdir]
        os.rename(body.oldname, body.newname, src_dir_fd=old, dst_dir_fd=new)
        self.dirty.add(body.newdir)
        return b""

    def open(self, request, body):
        if body.flags & os.O_TRUNC:
            with self._changing(request.nodeid):
                os.ftruncate(self.fds[request.nodeid], 0)
        return replies.open_out(0)

    def opendir(self, request, body):
        return replies.open_out(0)

    def readdir(self, request, body):
        with os.scandir(f"/proc/self/fd/{self.fds[request.nodeid]}") as scan:
            entries = sorted((entry.inode(), entry.stat().st_mode, entry.name) for entry in scan)
        # The inode number is the offset, so that deleting entries during a listing skips none
        records = [
            replies.dirent(inode, inode, mode, os.fsencode(name))
            for inode, mode, name in entries
            if inode > body.offset
        ]
        return replies.fit(records, 0, body.size)[0]

    def read(self, request, body):
        return os.pread(self.fds[request.nodeid], body.size, body.offset)

    def write(self, request, body):
        fd = self.fds[request.nodeid]
        self._check_space(fd, body.offset, len(body.data))
        with self._changing(request.nodeid):
            count = os.pwrite(fd, body.data, body.offset)
        self.written += count
        return replies.write_out(count)

    def fallocate(self, request, body):
        if not self.faults["fallocate"]:
            return errno.EOPNOTSUPP
        fd = self.fds[request.nodeid]
        if not body.mode & _PUNCH_HOLE:
            self._check_space(fd, body.offset, body.length)
        with self._changing(request.nodeid):
            failed = _libc.fallocate(fd, body.mode, body.offset, body.length)
            return ctypes.get_errno() if failed else b""

    def lseek(self, request, body):
        return replies.lseek_out(os.lseek(self.fds[request.nodeid], body.offset, body.whence))

    def fsync(self, request, body):
        self.dirty.discard(request.nodeid)
        return b""

    def fsyncdir(self, request, body):
        return self.fsync(request, body)

    def statfs(self, request, body):
        real = os.statvfs(self.backing)
        free = real.f_bavail * real.f_frsize if self.faults["free"] is None else max(0, self.faults["free"])
        return replies.statfs_out(
            blocks=real.f_blocks * real.f_frsize // 4096,
            free=free // 4096,
            available=free // 4096,
            files=real.f_files,
            files_free=real.f_ffree,
        )

    def _name(self, node):
        return os.path.relpath(Path(f"/proc/self/fd/{self.fds[node]}").readlink(), self.backing)

    def _entry(self, parent, name):
        status = os.stat(name, dir_fd=self.fds[parent])
        node = status.st_ino + ROOT_ID + 1
        if node not in self.fds:
            flags = os.O_RDONLY if stat.S_ISDIR(status.st_mode) else os.O_RDWR
            self.fds[node] = os.open(name, flags, dir_fd=self.fds[parent])
        self.lookups[node] = self.lookups.get(node, 0) + 1
        return node, replies.entry_out(node, self._attr(node), 0, 0)

    def _forget(self, node, count):
        if node == ROOT_ID:
            return
        self.lookups[node] -= count
        if not self.lookups[node] and not (node in self.dirty and os.fstat(self.fds[node]).st_nlink):
            self.dirty.discard(node)
            os.close(self.fds.pop(node))

    def _attr(self, node):
        status = os.fstat(self.fds[node])
        return replies.pack_attr(
            node,
            status.st_mode,
            size=status.st_size,
            blocks=status.st_blocks,
            atime=int(status.st_atime),
            mtime=int(status.st_mtime),
            ctime=int(status.st_ctime),
            nlink=status.st_nlink,
        )

    def _check_space(self, fd, offset, length):
        """Raise ENOSPC unless the range fits or is allocated already."""
        if self.faults["free"] is None or length <= self.faults["free"]:
            return
        status, end = os.fstat(fd), offset + length
        preallocated = status.st_blocks * 512 >= status.st_size
        if end > status.st_size or not (preallocated or os.lseek(fd, offset, os.SEEK_HOLE) >= end):
            raise OSError(errno.ENOSPC, "full")

    @contextlib.contextmanager
    def _changing(self, node):
        before = os.fstat(self.fds[node]).st_blocks
        self.dirty.add(node)
        yield
        self._account(os.fstat(self.fds[node]).st_blocks - before)

    def _account(self, blocks):
        if self.faults["free"] is not None:
            self.faults["free"] -= blocks * 512


class _Server:
    """Holds requests back as the faults demand, and answers the commands on standard input."""

    def __init__(self, session, files):
        self.session, self.files = session, files
        self.handlers = files.table()
        self.held = deque()
        self.next_write = 0.0

    def interrupted(self, request):
        return errno.EINTR if self.files.faults["killable"] else None

    def table(self):
        return dict.fromkeys(self.handlers, self._queue)

    def run(self):
        while True:
            waits_for_rate = self.held and not self.files.faults["hang"]
            timeout = max(0.0, self.next_write - time.monotonic()) if waits_for_rate else None
            readable = select.select([sys.stdin, self.session], [], [], timeout)[0]
            if sys.stdin in readable:
                if not (line := sys.stdin.readline()):
                    return
                self._command(json.loads(line))
            if self.session in readable:
                self.session.serve(self)
            self._release()

    def _command(self, faults):
        files = self.files
        files.faults.update(faults)
        if "rate" in faults:
            self.next_write = 0.0
        state = {"written": files.written, "held": len(self.held), "deletions": files.deletions}
        print(json.dumps({**state, "unflushed": files.unflushed()}), flush=True)

    def _queue(self, request, body):
        if self._must_wait(request) or (request.opcode == Opcode.WRITE and self.held):
            self.held.append(request)
            return None
        return self._execute(request)

    def _release(self):
        for _ in range(len(self.held)):
            request = self.held.popleft()
            if not self.session.waits(request.unique):
                continue
            if self._must_wait(request):
                self.held.append(request)
            elif isinstance(result := self._execute(request), int):
                self.session.error(request.unique, result)
            else:
                self.session.reply(request.unique, result)

    def _must_wait(self, request):
        hang = self.files.faults["hang"]
        if request.opcode in _NEVER_HELD:
            return False
        if hang == "all" or (hang == "writes" and request.opcode in _WRITES):
            return True
        return request.opcode == Opcode.WRITE and time.monotonic() < self.next_write

    def _execute(self, request):
        if request.opcode == Opcode.WRITE and (rate := self.files.faults["rate"]):
            self.next_write = time.monotonic() + len(request.body.data) / rate
        try:
            return self.handlers[request.opcode](request, request.body)
        except OSError as error:
            return error.errno


def _serve(path):
    Path(path).mkdir(parents=True, exist_ok=True)
    os.umask(0)
    with (
        tempfile.TemporaryDirectory(prefix="faulty-storage-", dir="/var/tmp") as backing,
        Session.mount(path, source="faulty", init=InitOptions(readdirplus=False)) as session,
        contextlib.suppress(SessionEnded),
    ):
        _Server(session, _Passthrough(backing)).run()


if __name__ == "__main__":
    _serve(sys.argv[1])
