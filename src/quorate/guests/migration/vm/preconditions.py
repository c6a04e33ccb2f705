"""A VM's state before a migration, and its blockers (guests 10.1)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import field

from quorate.base.dataclass import dataclass
from quorate.cfs.maintenance import drained_text, read_drain
from quorate.config.guest import GuestFile
from quorate.config.mappings import Mappings
from quorate.config.storage import Storage
from quorate.guests.migration.disks import (
    Disk,
    Plan,
    disks_of,
    local_resources,
    plan,
    storages_of,
    unavailable,
)
from quorate.guests.migration.protocol import MigrationError
from quorate.guests.migration.records import Outgoing
from quorate.guests.migration.sockets import failing
from quorate.guests.migration.vm.replica_plan import ReplicaPlan, replica_plans
from quorate.guests.qemu.config.configuration import check_lock, read_config
from quorate.guests.qemu.passthrough.mobility import mapped_resources, mapping_blockers
from quorate.guests.qemu.run.runtime import running_pid
from quorate.node.host import Host
from quorate.node.mappings import read_mappings


@dataclass(frozen=True, kw_only=True)
class Situation:
    """A VM of this node with no other operation in progress."""

    vmid: int
    file: GuestFile
    running: bool
    storages: dict[str, Storage]
    disks: list[Disk]
    mappings: Mappings = field(default_factory=dict)
    replicas: dict[str, ReplicaPlan] = field(default_factory=dict)
    """By node."""

    @classmethod
    def of(cls, host: Host, vmid: int) -> Situation:
        """Load the VM's state. Raises MigrationError without quorum, or if it is not here or is locked."""
        with failing():
            host.cfs.require_quorate()
            file = read_config(host, vmid)
            if Outgoing.load(host.settings, vmid) is None:  # else its lock is what is left of a migration
                check_lock(file)
            storages = storages_of(host)
            mappings = read_mappings(host.cfs) if mapped_resources(file.current.values) else {}
            replicas = replica_plans(host, vmid, file)
        return cls(
            vmid=vmid,
            file=file,
            running=running_pid(host.settings, vmid) is not None,
            storages=storages,
            disks=disks_of(file, storages),
            mappings=mappings,
            replicas=replicas,
        )

    def plan(self, *, with_local_disks: bool, replica: ReplicaPlan | None = None) -> Plan:
        """Plan the disks that ``replica`` does not have."""
        disks = [disk for disk in self.disks if replica is None or disk.file not in replica.selection.volumes]
        return plan(disks, self.vmid, running=self.running, with_local_disks=with_local_disks)

    @property
    def resources(self) -> list[str]:
        """List the options that bind the VM to this node."""
        return local_resources(self.file.current.values)

    def mapping_blockers(self, target: str) -> list[str]:
        """Return why its mapped devices keep the VM from migrating to a node now."""
        return mapping_blockers(self.file.current.values, self.mappings, target, live=self.running)

    def lacking(self, node: str, *, shared_only: bool = False) -> list[str]:
        """List the VM's storages that a node does not have."""
        return unavailable(
            (disk for disk in self.disks if disk.shared or not shared_only), self.storages, node
        )

    def obstacles(self, target: str, *, with_local_disks: bool) -> Iterator[str]:
        """List the blockers as ``migrateall`` reports them."""
        replica = self.replicas.get(target)
        try:
            if replica is not None and replica.reason_against(self.disks, {}, running=self.running):
                replica = None
        except MigrationError as err:
            yield str(err)
        plan = self.plan(with_local_disks=True, replica=replica)
        if self.running and not with_local_disks and plan.mirrored:
            yield f"Has local disks: {_names(disk.file for disk in plan.mirrored)}"
        yield from plan.refused
        if self.resources:
            yield f"Has local resources: {_names(self.resources)}"
        yield from self.mapping_blockers(target)
        if lacking := self.lacking(target):
            yield f"Has unavailable storages: {_names(lacking)}"


def check_target(host: Host, target: str) -> None:
    """Raise MigrationError unless the target is a reachable cluster member that takes guests."""
    with failing():
        host.cfs.require_quorate()
        member = host.cfs.members().nodes.get(target)
        drain = read_drain(host.cfs, target) if member is not None else None
    if member is None:
        raise MigrationError(f"no such cluster node '{target}'")
    if not member.online:
        raise MigrationError(f"target node '{target}' is offline")
    if drain is not None and drain.is_closed:
        raise MigrationError(f"target {drained_text(target)}")


def _names(names: Iterable[str]) -> str:
    return ", ".join(names)
