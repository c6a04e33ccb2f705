"""The target's side of a run, and the recovery of a replica that a run left unfinished. No I/O.

Volumes arrive one after the other. A durable marker is set before the first one changes and removed after the
last: without it the volumes are one state, and with it they are reverted to a snapshot that all of them have.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from typing import Protocol

from quorate.base.dataclass import dataclass
from quorate.guests.core.replicas.errors import ReplicationError, SnapshotInTheWayError
from quorate.guests.core.replicas.snapshots.model import (
    KEEP_ALL,
    KEPT_PREFIX,
    LOST_PREFIX,
    Snapshots,
    Volumes,
    of_job,
    snapshot_name,
    stale_snapshots,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Marker:
    """A run has begun and not finished."""

    job: str
    volumes: tuple[str, ...]
    incomplete: tuple[str, ...] = ()
    """Volumes that the job is creating or deleting. They are its own even without one of its snapshots."""
    is_torn: bool = False
    """The volumes may be at different states."""


class MarkerStore(Protocol):
    def read(self) -> Marker | None: ...

    def write(self, marker: Marker | None) -> None:
        """Replace or delete the marker, atomically and durably."""


class Ledger(Protocol):
    """Which of the guest's volumes on this node are replicas. No other volume is ever deleted."""

    def place(self, volume: str) -> str:
        """Return the dataset or path, which is the same under the names of all storages that share it."""

    def configured(self) -> Sequence[str]:
        """Return the replicated volumes that the guest's config names."""

    def recorded(self) -> Mapping[str, str] | None:
        """Return {volume: place}; None if nothing was ever recorded, as by version 0.3.0 or Proxmox VE."""

    def record(self, places: Mapping[str, str]) -> None:
        """Replace the record, atomically and durably."""


class _MemoryLedger:
    """For a `Receiver` without a stored ledger, which deletes only what it has seen as a replica itself."""

    _places: Mapping[str, str] | None = None

    def place(self, volume: str) -> str:
        return volume

    def configured(self) -> Sequence[str]:
        return ()

    def recorded(self) -> Mapping[str, str] | None:
        return self._places

    def record(self, places: Mapping[str, str]) -> None:
        self._places = places


class Receiver:
    """One guest's replica. The caller serializes all calls. Methods raise ReplicationError.

    ``keep`` gets a volume whose data exists only here and the time, durably copies it, and returns the
    copy's name. Without it such data is kept in a snapshot, which a linear storage loses in the run.
    ``is_blocked``: whether another tool's snapshot keeps a volume from being reverted to a snapshot.
    ``has_foreign``: whether a volume has another tool's snapshots, which its deletion would destroy.
    """

    def __init__(
        self,
        volumes: Volumes,
        markers: MarkerStore,
        log: Callable[[str], None],
        ledger: Ledger | None = None,
        keep: Callable[[str, int], str] | None = None,
        is_blocked: Callable[[str, str], bool] = lambda *_: False,
        has_foreign: Callable[[str], bool] = lambda _: False,
    ) -> None:
        self._keep, self._is_blocked, self._has_foreign = keep, is_blocked, has_foreign
        self._volumes, self._markers, self._log = volumes, markers, log
        self._ledger = ledger or _MemoryLedger()

    def prepare(
        self,
        job: str,
        wanted: Sequence[str],
        existing: Collection[str],
        *,
        last_sync: int,
        now: int,
        left: Collection[str] = (),
    ) -> dict[str, Snapshots]:
        """Clean up after earlier runs, and return the snapshots of the ``wanted`` volumes that exist.

        Without any ``wanted`` volume, the job is being removed and its replica is deleted.
        ``left``: the volumes that a failover has left on this node.
        """
        before = self._markers.read() or Marker(job=job, volumes=())
        snapshots = {volume: self._volumes.snapshots(volume) for volume in sorted(existing)}
        replicas = self._find_replicas(job, snapshots, wanted, before)
        self._ledger.record(replicas)
        keeps_copies = last_sync == KEEP_ALL and not before.is_torn and self._keep is not None
        stale = [
            name
            for name in replicas
            if self._is_stale(job, name, snapshots[name], wanted, before, is_copied=keeps_copies)
        ]
        for volume in stale:
            if keeps_copies and volume not in before.incomplete:
                self._keep_unreplicated(job, volume, snapshots[volume], now)
        # The guest had migrated here without a replica, and was recovered before its first run from here
        for volume in (name for name in wanted if name in left and name not in stale):
            if self._keep is not None and volume in snapshots and not snapshots[volume]:
                self._log(f"'{volume}' was never replicated: keeping it in '{self._keep(volume, now)}'")
                stale.append(volume)
        found = [volume for volume in wanted if volume in snapshots and volume not in stale]
        incomplete = tuple(sorted({*stale, *wanted} - {*found}))
        marker = Marker(job=job, volumes=tuple(wanted), incomplete=incomplete, is_torn=before.is_torn)
        self._markers.write(marker)
        for volume in stale:
            self._log(f"{job}: delete stale volume '{volume}'")
            self._volumes.free(volume)
        self._ledger.record({volume: place for volume, place in replicas.items() if volume not in stale})
        for volume in found:
            if volume in replicas:
                self._delete_snapshots(volume, stale_snapshots(job, snapshots[volume], last_sync), "stale")
            if last_sync == KEEP_ALL and snapshots[volume] and not before.is_torn:
                self._keep_unreplicated(job, volume, snapshots[volume], now)
                if keeps_copies and volume in left:  # the source may now replace it
                    self._record(volume)
            # After a live migration from here. A run that keeps failing must not make a copy each time.
            base = snapshot_name(job, last_sync)
            if base in [*snapshots[volume]][:-1] and not before.is_torn and self._is_blocked(volume, base):
                self._keep_foreign(job, volume, now)
        if not wanted:
            self._markers.write(None)
        return {volume: self._volumes.snapshots(volume) for volume in found}

    def begin_import(self, volume: str, base: str | None) -> None:
        """Allow a volume to be changed, and discard what it has beyond ``base``."""
        marker = self._expecting(volume)
        if base is not None or volume in marker.incomplete:  # it has the source's snapshot, or is new
            self._record(volume)
        if not marker.is_torn:
            self._markers.write(replace(marker, is_torn=True))
        if base is not None and self._volumes.is_linear(volume):
            self._volumes.revert(volume, base)

    def delete(self, volume: str, snapshots: Sequence[str] | None) -> None:
        """Delete snapshots that the source no longer has; with None, the volume."""
        if snapshots is not None:
            self._delete_snapshots(volume, snapshots, "obsolete")
            return
        marker = self._expecting(volume)
        if (self._ledger.recorded() or {}).get(volume) != self._ledger.place(volume):
            raise ReplicationError(
                f"volume '{volume}' is not recorded as a replica, so it is not replaced: rename it, or"
                f" delete it on the target with 'pvesm free {volume}'"
            )
        if volume not in marker.incomplete and self._has_foreign(volume):
            raise ReplicationError(
                f"the replica '{volume}' has to be replaced, but has snapshots of another tool: rename it, or"
                f" delete it on the target with 'pvesm free {volume}'"
            )
        self._markers.write(replace(marker, incomplete=(*marker.incomplete, volume)))
        self._volumes.free(volume)

    def finalize(self, job: str, volumes: Sequence[str], last_sync: int) -> None:
        """End a run whose snapshot has arrived on all volumes."""
        name = snapshot_name(job, last_sync)
        snapshots = {volume: self._volumes.snapshots(volume) for volume in volumes}
        for volume, names in snapshots.items():
            if name not in names:
                raise ReplicationError(f"volume '{volume}' has no snapshot '{name}'")
        self._markers.write(None)
        for volume, names in snapshots.items():
            self._delete_snapshots(volume, stale_snapshots(job, names, last_sync), "stale")

    def recover(self, in_use: Collection[str], existing: Collection[str], now: int = 0) -> None:
        """Make the volumes one state again, before the guest first uses them on this node. Repeatable."""
        marker = self._markers.read()
        if marker is None:
            return
        snapshots = {
            volume: self._volumes.snapshots(volume) for volume in marker.volumes if volume in existing
        }
        needed = {volume: names for volume, names in snapshots.items() if volume in in_use}
        if marker.is_torn and needed and (name := _complete_state(marker.job, needed)) is not None:
            self._log(f"replication job {marker.job} was interrupted: reverting the volumes to '{name}'")
            for volume, names in snapshots.items():
                if name in names:
                    self._revert_or_keep(marker.job, volume, name, now)
        self._markers.write(None)

    def _record(self, volume: str) -> None:
        self._ledger.record({**(self._ledger.recorded() or {}), volume: self._ledger.place(volume)})

    def _revert_or_keep(self, job: str, volume: str, name: str, now: int) -> None:
        """The guest is waiting to start, so another tool's snapshot must not hold it up."""
        try:
            self._volumes.revert(volume, name)
        except SnapshotInTheWayError:
            self._keep_foreign(job, volume, now)
            self._volumes.revert(volume, name)

    def _keep_foreign(self, job: str, volume: str, now: int) -> None:
        if self._keep is not None:
            copy = self._keep(volume, now)
            self._log(f"'{volume}' has snapshots of another tool: keeping them in '{copy}'")
            self._volumes.create_snapshot(volume, f"{KEPT_PREFIX}{job}_{now}__")

    def _find_replicas(
        self, job: str, snapshots: Mapping[str, Snapshots], wanted: Sequence[str], before: Marker
    ) -> dict[str, str]:
        """Return {volume: place} of the existing replicas, and log the volumes that only look like one."""
        places = {volume: self._ledger.place(volume) for volume in snapshots}
        recorded = self._ledger.recorded()
        if recorded is None:
            recorded = {
                volume: places[volume]
                for volume in wanted or self._ledger.configured()
                if volume in places and (of_job(job, snapshots[volume]) or volume in before.incomplete)
            }
        needed = {places[volume] for volume in wanted if volume in places}
        replicas = {
            volume: place
            for volume, place in places.items()
            if recorded.get(volume) == place and (volume in wanted or place not in needed)
        }
        known = needed.union(replicas.values())
        for volume, place in places.items():
            if place not in known and of_job(job, snapshots[volume]):
                self._log(
                    f"{job}: keeping '{volume}', which is not recorded as a replica: if nothing needs it,"
                    f" run 'pvesm free {volume}' on the target"
                )
        return replicas

    def _is_stale(
        self,
        job: str,
        volume: str,
        names: Snapshots,
        wanted: Sequence[str],
        before: Marker,
        *,
        is_copied: bool,
    ) -> bool:
        has_copy = bool(of_job(job, names))
        if volume in before.incomplete and (volume not in wanted or not has_copy):
            return True
        if volume in wanted or not has_copy:
            return False
        has_lost = any(name.startswith(LOST_PREFIX) for name in names)
        is_disposable = is_copied or not wanted or volume in before.volumes
        if has_lost or (not is_disposable and self._volumes.is_modified(volume)):
            self._log(
                f"{job}: keeping '{volume}', which has data that was never replicated: see 'pvesm free'"
            )
            return False
        if wanted and self._has_foreign(volume):  # removing the job is a request to delete its replicas
            self._log(f"{job}: keeping '{volume}', which has snapshots of another tool: see 'pvesm free'")
            return False
        return True

    def _keep_unreplicated(self, job: str, volume: str, names: Snapshots, now: int) -> None:
        """This node may be the former source, with writes that the failover lost.

        They may also be in a guest snapshot, or in that of another job or of a run that did not finish.
        """
        *_, last = names
        is_sent = of_job(job, names) == [last]
        if (is_sent or last.startswith((KEPT_PREFIX, LOST_PREFIX))) and not self._volumes.is_modified(volume):
            return
        snapshot = f"{KEPT_PREFIX if self._keep else LOST_PREFIX}{job}_{now}__"
        copy = self._keep(volume, now) if self._keep else f"{volume}@{snapshot}"
        self._volumes.create_snapshot(volume, snapshot)
        self._log(f"'{volume}' has changes that were never replicated: keeping them in '{copy}'")

    def _delete_snapshots(self, volume: str, names: Sequence[str], kind: str) -> None:
        for name in names:
            self._log(f"delete {kind} replication snapshot '{name}' on {volume}")
            self._volumes.delete_snapshot(volume, name)

    def _expecting(self, volume: str) -> Marker:
        marker = self._markers.read()
        if marker is None or volume not in marker.volumes:
            raise ReplicationError(f"no replication run was prepared for volume '{volume}'")
        return marker


def _complete_state(job: str, volumes: dict[str, Snapshots]) -> str | None:
    """Return the newest snapshot that all volumes have; None if the job has not written to any of them."""
    first = next(iter(volumes.values()))
    common = [name for name in first if all(name in names for names in volumes.values())]
    common = [name for name in common if not name.startswith((KEPT_PREFIX, LOST_PREFIX))]
    if candidates := of_job(job, common) or common:
        return candidates[-1]
    if not any(of_job(job, names) for names in volumes.values()):
        return None
    raise ReplicationError(
        f"replication job {job} was interrupted while it copied a new disk, so {', '.join(volumes)} have no"
        " common state: detach the disk that was added last, and try again"
    )
