"""A mount namespace in which a tool can change nothing but the volumes that it is given. Raises OSError.

Never hand a tool a detached mount as /proc/PID/fd/N. A tool that resolves that link as text reads ``/``, and
then works on the node's root directory. Here each volume has a real path, which exists nowhere else, and all
of the node's own mounts are read-only.
"""

from __future__ import annotations

import errno
import os
import secrets
import signal
import socket
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NoReturn

from quorate.base.dataclass import dataclass
from quorate.base.process.fork import fork_child
from quorate.base.settings import Settings
from quorate.guests.lxc.jail import mount_calls
from quorate.guests.lxc.jail.mount_calls import Attribute

DIRECTORY: Final = "/run/pve/lxc-sandbox"
"""Empty on the node; each sandbox covers it with a tmpfs."""
TIMEOUT: Final = 120.0

_READY: Final = b"ready"
_VERIFY: Final = (
    'if [ "$(stat -c %d:%i "$1")" = "$2" ] && [ ! "$1" -ef / ] && [ ! -w / ]; then shift 2; exec "$@"; fi;'
    ' echo "refusing to run: $1 is not the volume, or the root directory is writable" >&2; exit 125'
)
"""Runs inside, right before each command. Its arguments: a volume's path, its DEVICE:INODE, the command."""


@dataclass(frozen=True, slots=True)
class Sandbox:
    """``enter``: the prefix of a command that is to run in it. ``directory``: holds the volumes by name."""

    enter: list[str]
    directory: str


@contextmanager
def sandbox(settings: Settings, mounts: Mapping[str, int]) -> Iterator[Sandbox]:
    """Attach detached mounts, by name, in a new namespace. It ends with the block and its last process."""
    base = settings.at(DIRECTORY)
    base.mkdir(mode=0o700, parents=True, exist_ok=True)
    directory = base.resolve() / secrets.token_hex(8)
    ours, theirs = socket.socketpair()
    with ours, theirs:
        pid = fork_child(lambda: _create(directory, mounts, theirs), close=[ours])
        theirs.close()
        try:
            ours.settimeout(TIMEOUT)
            if (reply := ours.recv(4096)) != _READY:
                raise OSError(errno.EIO, f"unable to create a sandbox: {reply.decode() or 'no reply'}")
            namespace = os.open(f"/proc/{pid}/ns/mnt", os.O_RDONLY | os.O_CLOEXEC)
        finally:
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)
    try:
        enter = ["nsenter", f"--mount=/proc/{os.getpid()}/fd/{namespace}", "--"]
        for name, mount in mounts.items():
            status = os.fstat(mount)
            enter += [
                "sh",
                "-c",
                _VERIFY,
                "sandbox",
                str(directory / name),
                f"{status.st_dev}:{status.st_ino}",
            ]
        yield Sandbox(enter, str(directory))
    finally:
        os.close(namespace)


def _create(directory: Path, mounts: Mapping[str, int], channel: socket.socket) -> NoReturn:
    """In the child. No mount is changed before the namespace is its own."""
    try:
        mount_calls.enter_own_namespace()
        mount_calls.set_attributes(_open(Path("/")), Attribute.RO, recursive=True)
        mount_calls.attach_mount(mount_calls.mount_file_system("tmpfs", "sandbox"), _open(directory.parent))
        for name, mount in mounts.items():
            (directory / name).mkdir(parents=True)
            mount_calls.attach_mount(mount, _open(directory / name))
        channel.sendall(_READY)
        channel.recv(1)
    except OSError as err:
        with suppress(OSError):
            channel.sendall(str(err).encode())
    finally:
        os._exit(0)


def _open(directory: Path) -> int:
    return os.open(directory, os.O_PATH | os.O_DIRECTORY)
