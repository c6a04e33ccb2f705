"""Discards what a node still has of a migration that no longer matters. It never resumes or deletes anything.

All functions raise MigrationError.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Final

from quorate.base.lock import try_lock
from quorate.base.settings import Settings
from quorate.guests.core import recovery_notes
from quorate.guests.migration.records import Arriving, Outgoing
from quorate.guests.migration.sockets import failing
from quorate.guests.migration.vm.target import Destination
from quorate.guests.qemu.run.running_guests import tell
from quorate.node.host import Host

AGENT_LOCK: Final = "/var/lock/pve-manager/pve-migrate-agent-{}"
"""Shared by the processes that serve a migration's source on this node."""


def discard_outdated(host: Host, vmid: int) -> None:
    """Discard the records and the paused copy that an HA recovery has outdated. Hold the migration lock."""
    with failing():
        if not recovery_notes.is_outdated(host.cfs, vmid, host.node):
            return
        if (arriving := Arriving.load(host.settings, vmid)) is not None:
            host.out.line(
                f"discarding the interrupted migration of VM {vmid} from node '{arriving.source}', since HA"
                " has recovered the VM; disks that were copied here are kept"
            )
        discard_outgoing(host, vmid)
        if arriving is not None:
            arriving.remove(host.settings)
        tell(host)
        recovery_notes.remove_note(host.cfs, vmid, host.node)


def discard_outgoing(host: Host, vmid: int) -> None:
    """Kill the paused copy and drop the record of a VM that has left this node. Hold the migration lock."""
    with closing(Destination(host, vmid)) as node:
        node.kill()
    record = Outgoing.load(host.settings, vmid)
    if record is None:
        return
    for volume in record.local:
        host.out.warning(
            f"'{volume}' is kept on this node after an interrupted migration of VM {vmid}."
            f" If the VM does not need it: pvesm free {volume}"
        )
    record.remove(host.settings)


@contextmanager
def serving(settings: Settings, vmid: int) -> Iterator[None]:
    """Show other processes that a migration of the VM to this node is being served."""
    path = settings.at(AGENT_LOCK.format(vmid))
    path.parent.mkdir(parents=True, exist_ok=True)
    fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
    try:
        fcntl.flock(fd, fcntl.LOCK_SH)  # `is_held` is the only exclusive holder, for an instant
        yield
    finally:
        os.close(fd)


def is_served(settings: Settings, vmid: int) -> bool:
    """Return whether a source is still connected for a migration of the VM to this node."""
    return is_held(settings, AGENT_LOCK.format(vmid))


def is_held(settings: Settings, lock: str) -> bool:
    """Return whether a process holds this lock file, without waiting."""
    try:
        with settings.at(lock).open("rb") as file:
            return not try_lock(file.fileno())
    except FileNotFoundError:
        return False
