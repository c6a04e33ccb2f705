"""Which of a VM's volumes a migration finds on its target, because a replication job keeps them there."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from quorate.base.dataclass import dataclass
from quorate.config.guest import GuestFile
from quorate.config.replication import Job
from quorate.guests.core.replicas.errors import ReplicationError
from quorate.guests.core.replicas.jobs import jobs_of
from quorate.guests.core.replicas.volumes import Selection, select_volumes
from quorate.guests.migration.disks import Disk, target_of
from quorate.guests.migration.protocol import MigrationError
from quorate.node.host import Host
from quorate.storage.names import StorageError
from quorate.storage.storages import Storages


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicaPlan:
    job: Job
    selection: Selection

    def reason_against(
        self, disks: Iterable[Disk], mapping: Mapping[str, str], *, running: bool
    ) -> str | None:
        """Return why the disks have to be copied as if there were no replica. Raises MigrationError."""
        if self.job.remove_job:
            raise MigrationError(
                f"refusing to migrate to the target of replication job '{self.job.id}', which is being"
                " removed: wait until it is gone"
            )
        for disk in disks:
            if disk.file not in self.selection.volumes:
                continue
            if target_of(disk.storage, mapping) != disk.storage:
                return f"'{disk.file}' goes to another storage"
            if disk.has_snapshots and self.selection.method == "bitmap":
                return f"it lacks the snapshots of '{disk.file}'"
            if disk.temporary and running:
                return f"'{disk.file}' discards its changes"
        return None


def replica_plans(host: Host, vmid: int, file: GuestFile) -> dict[str, ReplicaPlan]:
    """Return the plans by target node; none if the VM's jobs cannot run. Raises CfsError."""
    if not (jobs := jobs_of(host.cfs, vmid)):
        return {}
    try:
        selection = select_volumes(Storages(host), file, "qemu", host.node)
    except (ReplicationError, StorageError):
        return {}
    return {job.target: ReplicaPlan(job=job, selection=selection) for job in jobs if selection.volumes}
