"""Snapshots that an admin or another tool took of a guest's volume. Raises StorageError.

A migration, move or restore deletes the volume that it has replaced, but never one with such snapshots.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final

from quorate.node.host import Host
from quorate.storage.driver import Feature
from quorate.storage.names import StorageError, VolumeMissingError
from quorate.storage.own_snapshots import RESERVED
from quorate.storage.storages import Storages

MAX_NAMED: Final = 5
"""Snapshots in one message. A tool that takes them on a schedule keeps hundreds."""
_BACKUP: Final = "vzdump"
_GENERATED: Final = re.compile(r"[:/]vm-\d+-(?:cloudinit|state-)[^/]*$")
"""Cloud-init data and saved RAM have no older state that anything could use."""


def stored_snapshots(storages: Storages, volid: str) -> list[str]:
    """List a volume's snapshots, also those that the guest's config does not know."""
    return storages.snapshots(volid) if Feature.SNAPSHOT in storages.features(volid) else []


def foreign_snapshots(host: Host, volid: str, own: Collection[str] = ()) -> list[str]:
    """List the snapshots that no transfer or backup took. ``own``: the names of the guest's snapshots."""
    try:
        names = [] if _GENERATED.search(volid) else stored_snapshots(Storages(host), volid)
    except VolumeMissingError:
        return []
    return [name for name in names if not (name.startswith(RESERVED) or name == _BACKUP or name in own)]


def refuse_foreign_snapshots(host: Host, volid: str, own: Collection[str] = ()) -> None:
    """Call before deleting a volume whose replacement does not have its snapshots."""
    if names := foreign_snapshots(host, volid, own):
        more = f" and {len(names) - MAX_NAMED} more" if len(names) > MAX_NAMED else ""
        raise StorageError(
            f"it has snapshots that are not the guest's ({', '.join(names[:MAX_NAMED])}{more})"
        )
