"""A VM's file in the cluster file system: who owns it, reading and changing it under its lock (guests 1.1).

The directory that holds the file decides: only that node may start the VM or change its configuration.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from quorate.base.lock import LockTimeoutError, try_lock
from quorate.base.settings import Settings
from quorate.cfs.client import CfsError, LockError
from quorate.config.guest import GuestFile, path_of
from quorate.config.lines import decode, encode
from quorate.guests.power import GuestError
from quorate.node.host import ClusterError, Host
from quorate.node.locks import local_lock

LOCK_SECONDS: Final = 10.0
_INCOMPLETE: Final = "what an interrupted task left of it can only be removed: 'qm destroy'"
_ADVICE: Final = {
    **dict.fromkeys(("create", "clone", "destroyed"), _INCOMPLETE),
    "migrate": "'qm migrate' settles an interrupted migration; if it refuses, 'qm unlock' removes the lock",
    "suspended": "its memory is on a disk: start it first",
}
"""By lock; the others can be taken away."""


@contextmanager
def config_lock(host: Host, vmid: int, seconds: float = LOCK_SECONDS) -> Iterator[None]:
    """Held by whoever starts, ends or changes the VM on this node. Raises GuestError."""
    try:
        with local_lock(host, lock_path(host.settings, vmid), timeout=seconds):
            yield
    except ClusterError as err:
        why = ""
        if isinstance(err.__cause__, LockTimeoutError):
            why = f": another task of VM {vmid} is running. If it waits for the guest to shut down, this ends"
            why += f" both: qm stop {vmid} --overrule-shutdown 1"
        raise GuestError(f"{err}{why}") from err


def lock_path(settings: Settings, vmid: int) -> Path:
    """Return the file behind `config_lock`."""
    return settings.at(f"/var/lock/qemu-server/lock-{vmid}.conf")


def is_locked(settings: Settings, vmid: int) -> bool:
    """Return whether a task holds `config_lock` at this moment."""
    with suppress(FileNotFoundError):
        fd = os.open(lock_path(settings, vmid), os.O_RDONLY | os.O_CLOEXEC)
        try:
            return not try_lock(fd)
        finally:
            os.close(fd)
    return False


def owner_of(host: Host, vmid: int) -> str | None:
    """The node that a VM belongs to, as the cluster knows it now; None: there is no such VM."""
    guest = host.cfs.guests_fresh().get(vmid)
    return guest.node if guest is not None and guest.kind == "qemu" else None


def read_config(host: Host, vmid: int, node: str | None = None) -> GuestFile:
    """The configuration as ``node`` (None: this one) owns it, never an old one. Raises GuestError."""
    return GuestFile(decode(read_content(host, vmid, node), errors="surrogateescape"), vmid)


def confirmed_config(host: Host, vmid: int) -> GuestFile:
    """The configuration, after a change that the whole cluster saw: no other node can own the VM any more.

    A node that has just been cut off, and has not noticed yet, would else start what runs elsewhere.
    """
    try:
        host.cfs.require_quorate()
        with host.cfs.lock(f"vm-{vmid}", waiting=host.out.error):
            return read_config(host, vmid)
    except LockError as err:
        raise GuestError(f"VM {vmid} is not started: the cluster does not confirm its owner: {err}") from err
    except CfsError as err:
        raise GuestError(str(err)) from err


def read_content(host: Host, vmid: int, node: str | None = None) -> bytes:
    """The file's bytes. Raises GuestError, which says where the VM is if it is elsewhere."""
    path = path_of(node or host.node, "qemu", vmid)
    try:
        content = host.cfs.read_fresh(path)
        if content is not None:
            return content
        owner = owner_of(host, vmid)
    except CfsError as err:
        raise GuestError(str(err)) from err
    where = f" - VM {vmid} belongs to node '{owner}': do this there, or migrate it first" if owner else ""
    raise GuestError(f"Configuration file '{path}' does not exist{where}")


def write_config(host: Host, vmid: int, file: GuestFile) -> None:
    """Replace the file of a VM of this node; hold its lock. Raises GuestError.

    If another node has taken the number meanwhile, the cluster file system refuses.
    """
    try:
        host.cfs.write(path_of(host.node, "qemu", vmid), encode(file.to_text()))
    except CfsError as err:
        if isinstance(err.__cause__, OSError) and err.__cause__.errno == errno.EEXIST:
            raise GuestError(taken(host, vmid)) from err
        raise GuestError(str(err)) from err


def taken(host: Host, vmid: int) -> str | None:
    """Why a new guest cannot have this number; None: it can."""
    guest = host.cfs.guests_fresh().get(vmid)
    if guest is None:
        return None
    return f"{'CT' if guest.kind == 'lxc' else 'VM'} {vmid} already exists on node '{guest.node}'"


def check_lock(file: GuestFile) -> None:
    """Raises GuestError if an operation under way, or one that was interrupted, holds the VM."""
    lock = file.current.values.get("lock")
    if lock:
        advice = "if no task of it is running, one was interrupted: 'qm unlock' removes the lock"
        raise GuestError(f"VM is locked ({lock}) - {_ADVICE.get(lock, advice)}")
