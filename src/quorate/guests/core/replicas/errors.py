"""The errors of replication."""

from __future__ import annotations


class ReplicationError(Exception):
    """A replication job could not be run or changed; the text says why and what to do."""


class SnapshotInTheWayError(ReplicationError):
    """Reverting a volume would destroy data that only another tool's snapshot has."""


class BusyError(ReplicationError):
    """Another task has the guest. That is no failure of the job."""
