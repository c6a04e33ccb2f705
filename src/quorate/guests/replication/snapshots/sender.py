"""The steps of a run on the guest's node. No I/O: both ends are passed in."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Protocol

from quorate.base.dataclass import dataclass
from quorate.guests.core.replicas.errors import ReplicationError
from quorate.guests.core.replicas.snapshots.model import (
    LOST_PREFIX,
    REPLICATION_PREFIX,
    Snapshots,
    Volumes,
    common_base,
    is_of_a_job,
    of_job,
    snapshot_name,
    stale_snapshots,
    time_of,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    job: str
    volumes: tuple[str, ...]
    started: int
    last_sync: int
    parent: str | None = None
    """The guest snapshot that the guest's current state is based on."""
    guest_snapshots: Collection[str] = ()
    recorded: Collection[str] = ()
    """The volumes that the record of this job's replica lists."""
    left: Collection[str] = ()
    """The volumes that a failover has left on the target."""
    has_unsynced_sibling: bool = False
    """Another job of the guest has not succeeded on this node yet, as after a failover."""
    is_held: bool = False
    """The guest was rolled back since the last run, so HA does not use the replica by itself."""


class Link(Protocol):
    """The guest and the target, as the source sees them. Methods raise ReplicationError."""

    def prepare(self) -> Mapping[str, Snapshots]:
        """Run `Receiver.prepare` on the target."""

    def withdraw(self, volumes: Collection[str]) -> None:
        """Make sure that HA no longer counts on the target having these volumes."""

    def delete(self, volume: str, snapshots: Sequence[str] | None) -> None:
        """Run `Receiver.delete` on the target."""

    def snapshot(self, name: str) -> None:
        """Snapshot all volumes at one point in time, or none."""

    def send(self, volume: str, snapshot: str, base: str | None) -> None: ...

    def commit(self) -> None:
        """Store the run's start as ``last_sync``."""

    def finalize(self) -> None:
        """Run `Receiver.finalize` on the target."""


def replicate(request: Request, local: Volumes, link: Link, log: Callable[[str], None]) -> None:
    """Bring the replica to a new snapshot of all volumes. Raises ReplicationError.

    The previous snapshot stays on both sides until every volume has arrived, so the target can go back to it.
    """
    run = _Run(request, local, link, log)
    run.delete_local(request.last_sync, "stale")
    remote = dict(link.prepare())
    bases = run.choose_bases(remote)
    link.snapshot(run.name)
    run.send_all(bases, remote)
    link.commit()
    try:
        run.delete_local(request.started, "previous")
        link.finalize()
        run.delete_orphans(remote)
    except ReplicationError as err:  # the replica is complete, and the next run cleans up
        log(f"cleanup after the run failed: {err}")


class _Run:
    def __init__(self, request: Request, local: Volumes, link: Link, log: Callable[[str], None]) -> None:
        self.name = snapshot_name(request.job, request.started)
        self._request, self._local, self._link, self._log = request, local, link, log
        self._previous = snapshot_name(request.job, request.last_sync)

    def delete_local(self, last_sync: int, kind: str) -> None:
        for volume in self._request.volumes:
            names = self._local.snapshots(volume)
            if last_sync and snapshot_name(self._request.job, last_sync) not in names:
                expected = snapshot_name(self._request.job, last_sync)
                self._log(f"expected snapshot {expected} not present for {volume}, not removing others")
            self._delete(volume, stale_snapshots(self._request.job, names, last_sync), kind)

    def choose_bases(self, remote: dict[str, Snapshots]) -> dict[str, str | None]:
        """Return each volume's base, None for a full copy. Removes from ``remote`` what it deletes."""
        request, bases = self._request, {}
        replaced: list[str] = []
        unrelated: list[str] = []
        for volume in request.volumes:
            local, there = self._local.snapshots(volume), remote.get(volume)
            # A linear target discards all that is newer than the base
            parent = None if self._local.is_linear(volume) else request.parent
            bases[volume] = common_base(local, there or {}, (self._previous, parent), request.guest_snapshots)
            if there is None or bases[volume] is not None:
                continue
            # Known to be only a replica: of a volume whose name was reused, or from before two failovers
            is_replaced = self._previous not in local and (
                self._previous in there
                or (volume in request.recorded and any(name.startswith(REPLICATION_PREFIX) for name in there))
            )
            # The target has copied what was never replicated, unless it is a version that uses a snapshot
            is_left = volume in request.left and not request.last_sync
            is_left &= not any(name.startswith(LOST_PREFIX) for name in there)
            (replaced if is_replaced or is_left else unrelated).append(volume)
        if unrelated:
            raise ReplicationError(
                f"No common base snapshot on volume(s) {','.join(unrelated)}\n"
                "Please remove the problematic volume(s) from the replication target or delete and re-create"
                f" the whole job {request.job}"
            )
        missing = [volume for volume, base in bases.items() if base is None]
        self._link.withdraw(
            [*missing, *(volume for volume, base in bases.items() if self._sets_back(volume, base, remote))]
        )
        for volume in replaced:
            self._log(f"the replica of '{volume}' has no common base with it any more: replacing it")
            self._link.delete(volume, None)
            del remote[volume]
        for volume in missing:  # left by full copies that failed
            self._delete(volume, of_job(request.job, self._local.snapshots(volume)), "stale")
        return bases

    def send_all(self, bases: Mapping[str, str | None], remote: Mapping[str, Snapshots]) -> None:
        unneeded = list(bases)
        try:
            for volume, base in bases.items():
                if base is None:
                    unneeded.remove(volume)  # if the copy arrives, the next run has no other base
                self._send(volume, base, remote.get(volume, {}))
        except ReplicationError:
            for volume in unneeded:
                try:
                    self._local.delete_snapshot(volume, self.name)
                except ReplicationError as err:
                    self._log(str(err))
            raise

    def delete_orphans(self, remote: Mapping[str, Snapshots]) -> None:
        """Delete the snapshots on the target that the source no longer has."""
        for volume, there in remote.items():
            if self._local.is_linear(volume):
                continue
            kept = {
                *self._local.snapshots(volume),
                *of_job(self._request.job, there),
                *self._request.guest_snapshots,
            }
            if orphans := [name for name in there if name not in kept and not name.startswith(LOST_PREFIX)]:
                self._link.delete(volume, orphans)

    def _sets_back(self, volume: str, base: str | None, remote: Mapping[str, Snapshots]) -> bool:
        """After a failover to an older replica, the base can precede the state that HA counts on."""
        if base is None or not self._local.is_linear(volume):
            return False
        if not base.startswith(REPLICATION_PREFIX):
            names = list(remote[volume])
            return not self._request.is_held and not of_job(self._request.job, names[: names.index(base)])
        return time_of(base) < min(map(time_of, of_job(self._request.job, remote[volume])), default=0)

    def _send(self, volume: str, base: str | None, there: Snapshots) -> None:
        local = self._local.snapshots(volume)
        names = [self.name]
        if not self._local.is_linear(volume):
            # Those of other jobs too: after a failover they are the base between two replicas
            names = [
                name
                for name in local
                if name in self._request.guest_snapshots
                or (is_of_a_job(name) and not of_job(self._request.job, [name]))
                if name not in there or there[name].id != local[name].id
            ] + names
        sent = local if self._local.is_linear(volume) else names
        if reused := [name for name in sent if name in there and there[name].id != local[name].id]:
            self._link.delete(volume, reused)
        for name in names:
            self._log(
                f"incremental sync '{volume}' ({base} => {name})"
                if base
                else f"full sync '{volume}' ({name})"
            )
            self._link.send(volume, name, base)
            base = name

    def _delete(self, volume: str, names: Sequence[str], kind: str) -> None:
        """Snapshots from before a failover stay while they may be the only base for another job."""
        request = self._request
        for name in names:
            if not request.has_unsynced_sibling or 0 < request.last_sync <= time_of(name):
                self._log(f"delete {kind} replication snapshot '{name}' on {volume}")
                self._local.delete_snapshot(volume, name)
