"""The target's half: confirms the replicas that a run would leave as they are."""

from __future__ import annotations

from collections.abc import Mapping

from quorate.guests.core.replicas.snapshots.marker import marker_path
from quorate.guests.replication.unchanged.claims import Claim, unchanged_snapshots
from quorate.node.host import Host
from quorate.storage.names import StorageError
from quorate.storage.replicas.survey import Survey
from quorate.storage.storages import Storages


def intact_replicas(host: Host, source: str, claims: Mapping[str, Claim]) -> list[str]:
    """Return the jobs whose replica has the claimed state. Raises CfsError."""
    host.cfs.require_quorate()
    storages = Storages(host, Storages(host).definitions())
    survey = Survey(host, storages.driver)
    identities = unchanged_snapshots(
        storages, ((volid, claim.state) for claim in claims.values() for volid in claim.snapshots)
    )

    def is_intact(claim: Claim) -> bool:
        if claim.snapshots:
            is_unfinished = marker_path(host.settings, claim.vmid).exists()
            return not is_unfinished and claim.snapshots.items() <= identities.items()
        try:
            return bool(claim.sizes) and survey.store(claim.vmid).is_replica_of(claim.state, claim.sizes)
        except StorageError:
            return False

    intact = [job for job, claim in claims.items() if is_intact(claim)]
    owners = {vmid: guest.node for vmid, guest in host.cfs.guests_fresh().items()}
    return [job for job in intact if owners.get(claims[job].vmid) == source != host.node]
