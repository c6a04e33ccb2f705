"""Tracks the members of this node's Corosync partition, for daemons that poll it.

Notifications arrive once a membership change is complete, including the QDevice's decision. Reading them
never waits, so a Corosync that hangs does not block a connected caller.
"""

from __future__ import annotations

import os
import select
import threading
from contextlib import suppress
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.corosync.errors import CsError, MissingLibraryError
from quorate.corosync.quorum import NoQuorumProviderError, Quorum

FIRST_REPORT_SECONDS: Final = 1.0
"""Corosync reports the current state right after a client connects."""
MAX_EVENTS: Final = 1000
"""Per call; only a flapping network queues more than a few."""


@dataclass(frozen=True, slots=True)
class Partition:
    nodeids: frozenset[int]
    quorate: bool


class PartitionTracker:
    """A connection to the quorum service that is reopened after Corosync restarts."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._quorum: Quorum | None = None
        self._partition: Partition | None = None

    def read(self) -> Partition | None:
        """Return the current partition, or None if Corosync is not running or is still starting."""
        with self._lock:
            if self._quorum is not None:
                self._drain(self._quorum)
            if self._quorum is None:
                try:
                    self._quorum = Quorum(self._on_change)
                except (CsError, MissingLibraryError, NoQuorumProviderError):
                    return None
                poller = select.poll()
                poller.register(self._quorum, select.POLLIN)
                poller.poll(FIRST_REPORT_SECONDS * 1000)
                self._drain(self._quorum)
            return self._partition

    def _drain(self, quorum: Quorum) -> None:
        """Read all notifications. If that fails, drop the connection rather than report an old state."""
        with suppress(CsError):
            for _ in range(MAX_EVENTS):
                if not quorum.dispatch():
                    return
        quorum.close()
        self._quorum = self._partition = None

    def _on_change(self, quorate: bool, _ring: int) -> None:
        assert self._quorum is not None
        self._partition = Partition(self._quorum.members, quorate)


_trackers: dict[int, PartitionTracker] = {}
"""By PID: a forked child must not consume its parent's notifications."""


def read_partition() -> Partition | None:
    """Return the current partition over this process's shared connection; None without Corosync."""
    return _trackers.setdefault(os.getpid(), PartitionTracker()).read()
