"""What the daemon needs of its host before it serves (core 1.2, 1.3): identity, directories, lock, files.

Each failure is a StartupError whose text says what to do.
"""

from __future__ import annotations

import grp
import os
import socket
import time
from pathlib import Path
from typing import Final, NamedTuple

from quorate.base.errors import QuorateError
from quorate.base.lock import lock_within
from quorate.base.nodename import node_name
from quorate.base.pidfile import name_process
from quorate.base.settings import GROUP, Settings

LOCK_SECONDS: Final = 10.0
"""How long to wait for a previous daemon to exit before the start fails."""


NAME_SERVER_SECONDS: Final = 20.0
"""How long to wait for the network after boot. systemd gives up after five failures in 10 s."""
_POLL_SECONDS: Final = 0.5


class StartupError(QuorateError):
    """The daemon can't start; the text says why and what to do."""


class Identity(NamedTuple):
    nodename: str
    ip: str
    gid: int
    """Group of everything in the mount."""


def identify() -> Identity:
    """This node's name, its address, and the group www-data. Raises StartupError."""
    nodename = node_name()
    try:
        gid = grp.getgrnam(GROUP).gr_gid
    except KeyError:
        raise StartupError(f"there is no group {GROUP}; create it: groupadd --system {GROUP}") from None
    return Identity(nodename, resolve(nodename), gid)


def resolve(nodename: str) -> str:
    """First address of the node's name that is not a loopback. Raises StartupError.

    A name server that is not reached yet is waited for.
    """
    end = time.monotonic() + NAME_SERVER_SECONDS
    while True:
        try:
            found = socket.getaddrinfo(nodename, None, flags=socket.AI_V4MAPPED | socket.AI_ALL)
            break
        except OSError as error:
            if error.errno != socket.EAI_AGAIN or time.monotonic() >= end:
                raise StartupError(
                    f"cannot resolve the node's name '{nodename}': {error}; add its address to /etc/hosts"
                ) from error
        time.sleep(_POLL_SECONDS)
    for family, _, _, _, address in found:
        ip = str(address[0])
        if family == socket.AF_INET and not ip.startswith("127."):
            return ip
        if family == socket.AF_INET6 and ip != "::1":
            return ip
    raise StartupError(
        f"the node's name '{nodename}' resolves to loopback addresses only; "
        "add its address in the cluster's network to /etc/hosts"
    )


def make_directories(settings: Settings, gid: int) -> None:
    """State and run directory with their modes; to be called after umask 027."""
    try:
        settings.state_dir.mkdir(mode=0o750, parents=True, exist_ok=True)
        settings.run_dir.mkdir(mode=0o750, parents=True, exist_ok=True)
        os.chown(settings.run_dir, 0, gid)
        settings.run_dir.chmod(0o750)
    except OSError as error:
        hint = "; pmxcfs must run as root" if isinstance(error, PermissionError) else ""
        raise StartupError(f"cannot prepare {error.filename}: {error.strerror}{hint}") from error


def take_lock(path: Path) -> int:
    """The single instance's lock; the returned descriptor holds it. Raises StartupError."""
    try:
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
    except OSError as error:
        raise StartupError(f"cannot open the lock file {path}: {error.strerror}") from error
    try:
        if lock_within(fd, LOCK_SECONDS):
            return fd
    except OSError as error:
        os.close(fd)
        raise StartupError(f"cannot lock {path}: {error.strerror}") from error
    os.close(fd)
    raise StartupError(f"{path} is locked: another pmxcfs is running; stop it first")


def write_pidfile(path: Path, pid: int) -> None:
    """Raises StartupError."""
    try:
        name_process(path, pid)
    except OSError as error:
        raise StartupError(f"cannot write the pid file {path}: {error.strerror}") from error


def set_restart_flag(settings: Settings, gid: int) -> None:
    """Tell other programs that the daemon ended regularly and may be back soon."""
    fd = os.open(settings.restart_flag, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o440)
    try:
        os.fchmod(fd, 0o440)
        os.fchown(fd, 0, gid)
    finally:
        os.close(fd)
