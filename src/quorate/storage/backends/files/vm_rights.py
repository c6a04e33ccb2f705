"""Gives a confined VM's user the rights on an image file that its file system asks for. Raises OSError.

A descriptor does not carry the rights of the process that opened it. NFS 4.2 checks the caller at each
``fallocate`` and ``ftruncate``, FUSE even at ``fstat``. A probe finds out what a file system needs.
"""

from __future__ import annotations

import errno
import fcntl
import os
import signal
import stat
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from ctypes import c_int64
from enum import IntEnum
from functools import partial
from pathlib import Path
from typing import Final

from quorate.base.process.fork import fork_child
from quorate.base.process.syscalls import call_libc
from quorate.base.process.waiting import wait_for_end

GROUP: Final = 1_900_000_000
"""Of all confined VMs, so that two can share a disk. None has a path to an image: the group's rights apply
only to the descriptors that it was given."""
TIMEOUT: Final = 120.0
"""Seconds for a probe. After its reboot, an NFS 4 server opens no file for a grace period of 90 s."""

_USER: Final = GROUP
"""The user that VMID 0 would have."""
_DENIED: Final = (errno.EACCES, errno.EPERM, errno.ENOKEY, errno.EKEYEXPIRED)
_FULL: Final = (errno.ENOSPC, errno.EDQUOT)
_UNSUPPORTED: Final = (errno.EOPNOTSUPP, errno.ENOSYS, errno.EINVAL, errno.ENXIO, errno.ENOLCK)
"""QEMU has a fallback for these."""
_FALLOCATE_MODES: Final = (0, 0x3, 0x10)
"""Allocate, punch a hole, zero a range."""
_BLOCK: Final = 4096
_QUERY_LOCKS: Final = bytes(32)
"""A ``struct flock`` for a read lock on the whole file."""


class _Need(IntEnum):
    """The probe's exit status. Lower ones are errnos."""

    NOTHING = 200
    GROUP = 201
    OTHERS = 202
    """A server with ``root_squash`` lets root change a file's mode, but not its group."""
    UNKNOWN = 203
    """The probe's file cannot be created, as on a full storage."""
    ROOT = 204


def needs_root(path: Path, *, is_written: bool) -> bool:
    """Return whether a confined VM cannot use this file, even after `grant`. Leaves the file as it is."""
    return _probe(path, is_written=is_written) is _Need.ROOT


def grant(path: Path, *, is_written: bool) -> None:
    """Let confined VMs use a descriptor of this file. Raises PermissionError if they cannot."""
    need = _probe(path, is_written=is_written)
    if need is _Need.ROOT:
        raise PermissionError(errno.EACCES, "its file system refuses every user but root", str(path))
    if need is _Need.UNKNOWN:  # the guest continues once there is room, and must then be able to write
        with suppress(PermissionError):
            _apply(path, _Need.GROUP)
            return
        if _is_closed(_directory(path)):
            with suppress(PermissionError):
                _apply(path, _Need.OTHERS)
    elif need is not _Need.NOTHING:
        _apply(path, need)


def revoke(path: Path) -> None:
    """Undo `grant` for an image that leaves its VM.

    Not when the VM merely stops on this node: it may continue on another one.
    """
    status = path.stat()
    if not stat.S_ISREG(status.st_mode):
        return
    if status.st_gid == GROUP:
        os.chown(path, -1, path.parent.stat().st_gid)
        path.chmod(stat.S_IMODE(status.st_mode) & ~stat.S_IWGRP)
    elif status.st_mode & stat.S_IWOTH:
        with suppress(PermissionError):  # a mode that the mount dictates, as on SMB
            path.chmod(stat.S_IMODE(status.st_mode) & ~stat.S_IRWXO)


def _apply(path: Path, need: _Need) -> None:
    status = path.stat()
    if need is _Need.GROUP and status.st_gid != GROUP:
        os.chown(path, -1, GROUP)
    bits = stat.S_IRGRP | stat.S_IWGRP if need is _Need.GROUP else stat.S_IROTH | stat.S_IWOTH
    if status.st_mode & bits != bits:
        path.chmod(stat.S_IMODE(status.st_mode) | bits)


def _probe(path: Path, *, is_written: bool) -> _Need:
    """In a child, since it changes its user, and may hang with the storage."""

    def main() -> int:
        try:
            return _find_need(path, is_written=is_written)
        except OSError as err:
            return err.errno or errno.EIO

    pid = fork_child(main)
    if not wait_for_end(pid, TIMEOUT):
        os.kill(pid, signal.SIGKILL)
        raise TimeoutError(errno.ETIMEDOUT, f"its storage did not respond within {TIMEOUT:g} s", str(path))
    code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    if code < _Need.NOTHING:
        code = code if code > 0 else errno.EINTR
        raise OSError(code, os.strerror(code), str(path))
    return _Need(code)


def _find_need(path: Path, *, is_written: bool) -> _Need:
    with path.open("rb", buffering=0) as image:
        fd, owner = image.fileno(), path.stat().st_uid
        if not _are_allowed(partial(os.fstat, fd), partial(fcntl.fcntl, fd, fcntl.F_OFD_GETLK, _QUERY_LOCKS)):
            return _Need.ROOT
    if not is_written:
        return _Need.NOTHING
    try:
        return _find_need_for_writing(_directory(path), owner)
    except OSError as err:
        if err.errno not in (*_FULL, *_DENIED, errno.EROFS):
            raise
        return _Need.UNKNOWN


def _find_need_for_writing(directory: Path, owner: int) -> _Need:
    """Experiment on a file beside the image: the source of a migration may be writing to the image itself."""
    with tempfile.NamedTemporaryFile(dir=directory, prefix=".quorate-probe-", buffering=0) as file:
        fd, path = file.fileno(), Path(file.name)
        calls = [partial(os.ftruncate, fd, 2 * _BLOCK)]
        calls += [
            partial(call_libc, "fallocate", fd, n, c_int64(0), c_int64(_BLOCK)) for n in _FALLOCATE_MODES
        ]
        if _are_allowed(*calls):
            return _Need.NOTHING
        if (creator := os.fstat(fd).st_uid) not in (0, owner):
            return _Need.ROOT  # root is squashed, and the image is another user's
        for need in (_Need.GROUP, _Need.OTHERS) if creator and _is_closed(directory) else (_Need.GROUP,):
            try:
                _apply(path, need)
            except OSError as err:
                if err.errno not in (*_DENIED, *_UNSUPPORTED):
                    raise
            else:
                if _are_allowed(*calls):
                    return need
    return _Need.ROOT


def _are_allowed(*calls: Callable[[], object]) -> bool:
    with _as_vm():
        for call in calls:
            try:
                call()
            except OSError as err:
                if err.errno in _DENIED:
                    return False
                if err.errno not in _UNSUPPORTED:
                    raise
    return True


@contextmanager
def _as_vm() -> Iterator[None]:
    os.setgroups([GROUP])
    os.setresgid(GROUP, GROUP, 0)
    os.setresuid(_USER, _USER, 0)
    try:
        yield
    finally:
        os.setresuid(0, 0, 0)
        os.setresgid(0, 0, 0)
        os.setgroups([])


def _directory(path: Path) -> Path:
    """Also for a link in /proc to a file without a name."""
    return Path(os.path.realpath(path)).parent


def _is_closed(directory: Path) -> bool:
    """Return whether other users can reach no file in it, whatever the file's mode is."""
    return not directory.stat().st_mode & stat.S_IXOTH
