"""Snapshot names, the choice of a common base, and the storage as both ends of a run see it. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple, Protocol

from quorate.config.sites.records import JOB as SITE_JOB

REPLICATION_PREFIX: Final = "__replicate_"
LOST_PREFIX: Final = "__lost_"
KEPT_PREFIX: Final = "__kept_"
"""Marks a state that has been copied to another volume. The next successful run deletes it."""
KEEP_ALL: Final = 0
DELETE_ALL: Final = 1
"""Values of ``last_sync`` with a special meaning."""


class Snapshot(NamedTuple):
    """``id`` is the same on all nodes."""

    id: str
    timestamp: int


Snapshots = Mapping[str, Snapshot]
"""By name; those of a local volume are ordered oldest first."""


class Volumes(Protocol):
    """One guest's volumes on one node. Each change is durable when it returns."""

    def snapshots(self, volume: str) -> Snapshots: ...

    def create_snapshot(self, volume: str, name: str) -> None: ...

    def delete_snapshot(self, volume: str, name: str) -> None: ...

    def is_linear(self, volume: str) -> bool:
        """Return whether it behaves like ZFS.

        A stream then carries all snapshots since its base and deletes those that the sender lacks, and
        `revert` deletes the later snapshots. Otherwise each snapshot stands alone.
        """

    def is_modified(self, volume: str) -> bool:
        """Return whether it may hold data that none of its snapshots has."""

    def revert(self, volume: str, name: str) -> None: ...

    def free(self, volume: str) -> None: ...


def snapshot_name(job: str, time: int) -> str:
    return f"{REPLICATION_PREFIX}{job}_{time}__"


def of_job(job: str, names: Collection[str]) -> list[str]:
    return [name for name in names if name.startswith(f"{REPLICATION_PREFIX}{job}_")]


def is_of_a_job(name: str) -> bool:
    """Those of a run to another site have the same prefix, but last only seconds."""
    return name.startswith(REPLICATION_PREFIX) and not name.startswith(f"{REPLICATION_PREFIX}{SITE_JOB}.")


def time_of(name: str) -> int:
    """Return the time in the name of a replication snapshot; 0 if it has none."""
    text = name.removesuffix("__").rpartition("_")[2]
    return int(text) if text.isdecimal() else 0


def stale_snapshots(job: str, names: Collection[str], last_sync: int, parent: str | None = None) -> list[str]:
    """Return the job's snapshots that can go. None can unless that of the last successful run is there."""
    current = snapshot_name(job, last_sync)
    if last_sync != DELETE_ALL and current not in names:
        return []
    return [name for name in of_job(job, names) if name not in (current, parent)]


def common_base(
    local: Snapshots, remote: Snapshots, preferred: Sequence[str | None], guest_snapshots: Collection[str]
) -> str | None:
    """Return the first of ``preferred`` that both sides have, else their newest common snapshot."""
    common = [name for name, snapshot in local.items() if name in remote and remote[name].id == snapshot.id]
    usable = [name for name in common if name in guest_snapshots or is_of_a_job(name)]
    return next((name for name in preferred if name in common), usable[-1] if usable else None)
