"""Removes the repository locks of dead processes, and only those.

``restic unlock`` probes the PID of each lock that has its own host name, with SIGHUP. Another cluster's node
may have the same name, and the PID may be a QEMU's by now. So each restic gets a host name of its own, which
starts with a random ID of the node, and ``unlock`` runs where no other process is visible.
"""

from __future__ import annotations

import re
import secrets
from pathlib import Path
from typing import Final

from quorate.base.records import Record
from quorate.node.host import Host
from quorate.storage.backends.restic.connection import Connection
from quorate.storage.backends.restic.process import Call, ResticError, execute
from quorate.storage.names import StorageError

IDENTITY: Final = "/var/lib/pve-manager/restic-node.json"
_HOLDER: Final = re.compile(r"repository is already locked (?:exclusively )?by PID (\d+) on ([\w.-]*)")
_ALONE: Final = ("unshare", "--pid", "--fork", "--kill-child")


def new_hostname(host: Host) -> str:
    return _prefix(host) + secrets.token_hex(4)


def lock_holder(error: ResticError) -> tuple[int, str] | None:
    """Return the PID and host name of the lock that made restic fail."""
    match = _HOLDER.search(error.messages)
    return (int(match[1]), match[2]) if match else None


def remove_stale_locks(host: Host, connection: Connection, pid: int, hostname: str) -> bool:
    """Remove this lock if its process is known to be dead, and return whether it is.

    restic also removes the locks that were not renewed for 30 minutes; a live process does so every 5.
    """
    is_dead = hostname.startswith(_prefix(host)) and not _is_restic(pid)
    call = Call("remove stale locks", ["unlock"], wrapper=_ALONE)
    execute(connection, call, hostname if is_dead else new_hostname(host))
    return is_dead


def _is_restic(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes().startswith(b"restic\0")
    except (FileNotFoundError, ProcessLookupError):
        return False


def _prefix(host: Host) -> str:
    record = Record(host.settings.at(IDENTITY), StorageError, version=1)
    if (identity := record.read_if_valid(lambda values: str(values["id"]))) is None:
        record.write({"id": (identity := secrets.token_hex(6))})
    return f"{host.node[:40]}-{identity}-"
