"""Refuses a guest whose config is known to name another guest's data. Raises GuestError."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress

from quorate.guests.core.errors import GuestError
from quorate.guests.core.volumes.namesakes import refuse_namesakes
from quorate.node.host import Host


def refuse_foreign_data(
    host: Host, vmid: int, conf: Mapping[str, str], arriving: Collection[str] = ()
) -> None:
    """Call before a guest starts, or leaves this node: other nodes do not have the evidence.

    ``arriving``: the volumes that would come to this node with the guest.
    """
    refuse_namesakes(host, vmid, conf, arriving)
    if _is_revived(host, vmid):
        raise GuestError(
            f"guest {vmid} was destroyed during a split of the cluster, and the merge has brought its config"
            " back. That config may name the disks of the new guest that had taken its ID. Compare it with"
            " 'pvecm history dropped', correct it, and run 'pvecm history dismiss'"
        )


def _is_revived(host: Host, vmid: int) -> bool:
    if host.settings.history.exists():
        from quorate.revisions.database import (  # commands that start nothing need neither
            HistoryError,
            opened,
        )
        from quorate.revisions.destructions import is_revived

        # Health reports a history that fails. It must not keep all guests down.
        with suppress(HistoryError), opened(host.settings.history) as db:
            return is_revived(db, vmid)
    return False
