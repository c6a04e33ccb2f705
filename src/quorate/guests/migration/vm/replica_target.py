"""The target's part in a migration that uses the VM's replica; see `replica_source`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from quorate.base.errors import raising
from quorate.guests.core.replicas.errors import ReplicationError
from quorate.guests.core.replicas.snapshots.target import after_direct_writes, before_direct_writes
from quorate.guests.migration.protocol import MigrationError
from quorate.guests.migration.sockets import failing
from quorate.guests.qemu.run.runtime import RuntimeFiles
from quorate.guests.qemu.write_tracking import lifecycle
from quorate.node.host import Host
from quorate.storage.replicas.paths import has_record
from quorate.storage.replicas.record import Entry

FEATURE: Final = "replicas"
"""A target that lists it knows the commands ``keep_replica``, ``patch_replica`` and ``claim_replica``."""


class ArrivingReplica:
    """Hands the replica to the VM's waiting QEMU, or takes it back. Methods raise MigrationError."""

    def __init__(self, host: Host, vmid: int) -> None:
        self._host, self._vmid = host, vmid
        self._claimed: Mapping[str, Entry] = {}

    def allow_patches(self, job: str, volumes: Sequence[str]) -> None:
        """Note that a replica of snapshots gets changes without a journal, which a failover must revert."""
        with raising(MigrationError, ReplicationError), failing():
            before_direct_writes(self._host, self._vmid, job, volumes)

    def claim(self, conf: Mapping[str, str]) -> None:
        """Take the volumes out of the record, before QEMU gets the rest of the guest and can run it."""
        if has_record(self._host.settings, self._vmid):
            with failing():
                self._claimed = lifecycle.claim(self._host, self._vmid, conf)

    def complete(self) -> None:
        """Note that the volumes are one state, which must not be reverted."""
        with raising(MigrationError, ReplicationError), failing():
            after_direct_writes(self._host, self._vmid)

    @property
    def is_claimed(self) -> bool:
        return bool(self._claimed)

    def attach(self) -> None:
        """Start to track the guest's writes, right before it resumes. Hold no monitor."""
        claimed, self._claimed = self._claimed, {}
        if RuntimeFiles(self._host.settings, self._vmid).standby.exists():
            lifecycle.attach(self._host, self._vmid, claimed)

    def restore(self) -> None:
        """Undo `claim` after QEMU was killed without having run the guest."""
        claimed, self._claimed = self._claimed, {}
        if claimed:
            lifecycle.restore(self._host, self._vmid, claimed)
