"""What the receiver of a run does differently for a container."""

from __future__ import annotations

from collections.abc import Callable, Collection

from quorate.guests.lxc.disks.mounts import require_unmounted
from quorate.guests.lxc.run.runtime import is_running
from quorate.guests.replication.container.cuts import discard_cuts
from quorate.guests.replication.container.origins import forget_origins, record_origins
from quorate.node.host import Host
from quorate.storage.replicas.store import Store


class ContainerReplica:
    """Methods raise GuestError, StorageError."""

    def __init__(self, host: Host, vmid: int) -> None:
        self._host, self._vmid, self._state = host, vmid, ""

    def is_running(self) -> bool:
        return is_running(self._host.settings, self._vmid)

    def prepare(self, store: Store, state: str, volids: Collection[str], log: Callable[[str], None]) -> None:
        """Refuse mounted volumes, and delete what this node kept while it was the source."""
        self._state = state
        require_unmounted(self._host, volids)
        with store.locked(recover=False) as record:
            discard_cuts(self._host, [volid for volid, entry in record.volumes.items() if entry.written], log)

    def before_change(self) -> None:
        forget_origins(self._host.settings, self._vmid)

    def after_commit(self, volids: Collection[str]) -> None:
        record_origins(self._host.settings, self._vmid, volids, self._state)
