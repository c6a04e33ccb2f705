"""The errors of replication."""

from __future__ import annotations

from quorate.base.errors import QuorateError


class ReplicationError(QuorateError):
    """A replication job could not be run or changed; the text says why and what to do."""


class SnapshotInTheWayError(ReplicationError):
    """Reverting a volume would destroy data that only another tool's snapshot has."""


class BusyError(ReplicationError):
    """Another task has the guest. That is no failure of the job."""
