"""How each guest is protected: its HA state, its newest replica, and its last good backup."""

from __future__ import annotations

from dataclasses import dataclass

from quorate.access.directory import directory_of
from quorate.backup.jobs import read_jobs
from quorate.backup.status import read_status
from quorate.base.settings import Settings
from quorate.cfs.client import Cfs
from quorate.cfs.state import cluster_state_of
from quorate.config.availability import ha
from quorate.config.backup.status import BackupStatus
from quorate.guests.core.replicas.records import Replica, read_replicas


@dataclass(frozen=True, slots=True, kw_only=True)
class Protection:
    vmid: int
    kind: str
    name: str
    node: str
    is_template: bool
    ha_state: str | None
    replica: Replica | None
    jobs: list[str]
    """The enabled backup jobs that include the guest."""
    backup: BackupStatus


def read_protection(settings: Settings) -> list[Protection]:
    """List all guests of the cluster. Reads only /etc/pve, so no dead node or storage delays it.

    Raises CfsError.
    """
    cfs, state = Cfs(settings), cluster_state_of(settings).state()
    selections = {name: job.selection for name, job in read_jobs(cfs).items() if job.enabled}
    pools, replicas = pool_by_vmid(settings), read_replicas(cfs)
    return [
        Protection(
            vmid=vmid,
            kind=guest.kind,
            name=state.guest_name(vmid),
            node=guest.node,
            is_template=state.is_template(vmid),
            ha_state=state.ha.get(ha.resource_id(guest.kind, vmid)),
            replica=next((each for each in replicas.get(vmid, ()) if each.node != guest.node), None),
            jobs=[
                name for name, each in selections.items() if each.covers(vmid, guest.node, pools.get(vmid))
            ],
            backup=read_status(cfs, vmid),
        )
        for vmid, guest in sorted(state.guests.items())
    ]


def pool_by_vmid(settings: Settings) -> dict[int, str]:
    return {int(vmid): name for name, pool in directory_of(settings).users.pools.items() for vmid in pool.vms}
