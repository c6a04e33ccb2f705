"""Chooses the target's half of a recorded migration by the type of its guest."""

from __future__ import annotations

from quorate.guests.migration.arrival import TargetNode
from quorate.guests.migration.records import Arriving
from quorate.guests.migration.vm.target import Destination
from quorate.node.host import Host


def recorded_destination(host: Host, vmid: int) -> TargetNode:
    """Return this node for `Incoming.decide`, which does nothing without a record. Raises MigrationError."""
    record = Arriving.load(host.settings, vmid)
    if record is None or record.kind == "qemu":
        return Destination(host, vmid)
    from quorate.guests.migration.container.target import ContainerDestination  # VMs need none of it

    return ContainerDestination(host, vmid)
