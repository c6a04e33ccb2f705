"""The kernel's mount API, which works on descriptors instead of paths (Linux 5.14). All raise OSError.

A detached mount is in no namespace, and disappears when its descriptor is closed: it cannot leak.
"""

from __future__ import annotations

import ctypes
import errno
import os
import struct
from collections.abc import Iterable
from contextlib import suppress
from enum import IntFlag
from pathlib import Path
from typing import Final

from quorate.base.errors import QuorateError
from quorate.base.process.syscalls import libc

# These numbers are the same on all architectures
_OPEN_TREE, _MOVE_MOUNT, _FSOPEN, _FSCONFIG, _FSMOUNT, _MOUNT_SETATTR = 428, 429, 430, 431, 432, 442
_SET_FLAG, _SET_STRING, _CREATE = 0, 1, 6
_CLOEXEC: Final = 1
_CLONE: Final = 1
_FROM_DESCRIPTOR, _TO_DESCRIPTOR = 0x4, 0x40
_AT_EMPTY_PATH, _AT_RECURSIVE = 0x1000, 0x8000
_ATIME_BITS: Final = 0x70
_IDMAP: Final = 0x100000
_SLAVE: Final = 1 << 19
_NEW_NAMESPACE: Final = 0x20000
_DETACH, _NOFOLLOW = 2, 8


class Attribute(IntFlag):
    """Options of one mount, as opposed to those of its file system."""

    NONE = 0
    RO = 0x1
    NOSUID = 0x2
    NODEV = 0x4
    NOEXEC = 0x8
    NOATIME = 0x10
    NOSYMFOLLOW = 0x200000


class RejectedOptionError(OSError, QuorateError):
    """The file system does not know the option in ``filename``."""


def mount_file_system(kind: str, source: str, options: Iterable[str] = ()) -> int:
    """Return a detached mount of a file system. ``options``: ``NAME`` or ``NAME=VALUE``."""
    context = _call(_FSOPEN, kind.encode(), _CLOEXEC)
    try:
        for option in (f"source={source}", *options):
            name, has_value, value = map(os.fsencode, option.partition("="))
            try:
                _call(_FSCONFIG, context, _SET_STRING if has_value else _SET_FLAG, name, value or None, 0)
            except OSError as err:
                raise RejectedOptionError(err.errno, _explain(context, err), option) from err
        try:
            _call(_FSCONFIG, context, _CREATE, None, None, 0)
        except OSError as err:
            raise OSError(err.errno, _explain(context, err)) from err
        return _call(_FSMOUNT, context, _CLOEXEC, 0)
    finally:
        os.close(context)


def clone_mount(directory: int, *, recursive: bool = False) -> int:
    """Return a detached bind mount of an open directory or file, with the mounts below it if ``recursive``.

    What is later mounted into it does not propagate to the source.
    """
    depth = _AT_RECURSIVE if recursive else 0
    mount = _call(_OPEN_TREE, directory, b"", _CLONE | os.O_CLOEXEC | _AT_EMPTY_PATH | depth)
    try:
        _set(mount, 0, 0, _SLAVE, 0, depth)
    except OSError:
        os.close(mount)
        raise
    return mount


def set_attributes(mount: int, attributes: Attribute, *, recursive: bool = False) -> None:
    """Add options to a mount."""
    if attributes:
        clear = _ATIME_BITS if Attribute.NOATIME in attributes else 0
        _set(mount, attributes, clear, 0, 0, _AT_RECURSIVE if recursive else 0)


def set_id_map(mount: int, user_namespace: int) -> None:
    """Make a detached mount show each ID on the disk as the ID to which that namespace maps it."""
    _set(mount, _IDMAP, 0, 0, user_namespace)


def attach_mount(mount: int, target: int) -> None:
    """Attach a detached mount on an open directory or file."""
    _call(_MOVE_MOUNT, mount, b"", target, b"", _FROM_DESCRIPTOR | _TO_DESCRIPTOR)


def detach_tree(path: Path) -> bool:
    """Detach the mount at ``path`` with all below it; return False if there is none.

    A file system stays in use until its last file is closed.
    """
    if libc.umount2(os.fsencode(path), _DETACH | _NOFOLLOW) == 0:
        return True
    code = ctypes.get_errno()
    if code in (errno.EINVAL, errno.ENOENT):
        return False
    raise OSError(code, os.strerror(code), str(path))


def enter_own_namespace() -> None:
    """Give this process a copy of its mount namespace, from which nothing propagates back."""
    if libc.unshare(_NEW_NAMESPACE) != 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    root = os.open("/", os.O_PATH | os.O_CLOEXEC)
    try:
        _set(root, 0, 0, _SLAVE, 0, _AT_RECURSIVE)
    finally:
        os.close(root)


def sync_file_system(directory: int) -> None:
    """Flush the file system of an open directory, and report its write errors."""
    if libc.syncfs(directory) != 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))


def _set(mount: int, add: int, clear: int, propagation: int, namespace: int, flags: int = 0) -> None:
    request = struct.pack("4Q", add, clear, propagation, namespace)
    _call(_MOUNT_SETATTR, mount, b"", _AT_EMPTY_PATH | flags, request, len(request))


def _call(number: int, *arguments: int | bytes | None) -> int:
    values = (ctypes.c_long(value) if isinstance(value, int) else value for value in arguments)
    result = int(libc.syscall(ctypes.c_long(number), *values))
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return result


def _explain(context: int, error: OSError) -> str:
    """Return the error's text with the file system's own message, if it left one."""
    with suppress(OSError):
        return f"{error.strerror} ({os.read(context, 4096)[2:].decode('utf-8', 'replace').strip()})"
    return str(error.strerror)
