"""Opens directories one component at a time, so that no symbolic link is followed. Raises OSError.

It loads and executes nothing, and so may run in a container's mount namespace.
"""

from __future__ import annotations

import errno
import os
import stat
from contextlib import suppress
from typing import Final

from quorate.base.process.syscalls import libc

_FLAGS: Final = os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC

_set_user, _set_group = libc.setfsuid, libc.setfsgid


def open_directory(root: int, path: str, *, create_as: tuple[int, int] | None = None) -> int:
    """Return an ``O_PATH`` descriptor of the directory ``path`` below the open directory ``root``.

    ``create_as``: create missing directories with this UID and GID.
    """
    current, walked = os.dup(root), ""
    try:
        for name in filter(None, path.split("/")):
            walked += f"/{name}"
            following = _step(current, name, walked, create_as)
            os.close(current)
            current = following
    except BaseException:
        os.close(current)
        raise
    return current


def reopen(directory: int) -> int:
    """Return a readable descriptor for an ``O_PATH`` one, as ioctls need it."""
    return os.open(".", os.O_RDONLY | _FLAGS, dir_fd=directory)


def _step(parent: int, name: str, walked: str, create_as: tuple[int, int] | None) -> int:
    if name in (".", ".."):
        raise OSError(errno.EINVAL, f"'{walked}' has a '{name}' component")
    try:
        with suppress(*([FileNotFoundError] if create_as is not None else [])):
            return os.open(name, os.O_PATH | _FLAGS, dir_fd=parent)
        assert create_as is not None
        return _create(parent, name, create_as)
    except NotADirectoryError as err:
        is_link = stat.S_ISLNK(os.stat(name, dir_fd=parent, follow_symlinks=False).st_mode)
        problem = "is a symbolic link: use the path that it leads to" if is_link else "is not a directory"
        raise OSError(err.errno, f"'{walked}' {problem}") from err
    except OSError as err:
        action = "open" if create_as is None else "open or create"
        raise OSError(err.errno, f"unable to {action} '{walked}': {err.strerror}") from err


def _create(parent: int, name: str, owner: tuple[int, int]) -> int:
    try:
        os.mkdir(name, 0o755, dir_fd=parent)
    except OSError as err:
        if err.errno != errno.EOVERFLOW:
            raise
        # On an ID-mapped mount the node's root has no identity, and so cannot create anything
        group, user = _set_group(owner[1]), _set_user(owner[0])
        try:
            os.mkdir(name, 0o755, dir_fd=parent)
        finally:
            _set_user(user)
            _set_group(group)
    directory = os.open(name, os.O_RDONLY | _FLAGS, dir_fd=parent)
    with suppress(PermissionError):  # a share that maps all users to one
        os.fchown(directory, *owner)
        os.fchmod(directory, 0o755)
    return directory
