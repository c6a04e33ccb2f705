"""Handle database write failures and recover from them (W19). No I/O, no clock.

Unsaved changes are no longer acknowledged, but reads continue. Failed rows are retried until there is space,
even if the cluster is idle.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.pmxcfs.mount.submitter import Done
from quorate.pmxcfs.tree.tree import Tree

RETRY_STORE: Final = 5.0
"""Seconds between retries of a failed database write."""


class StoreRecovery:
    """Sets and clears the tree's error flag, using injected callbacks.

    ``write``: retry the pending rows, then call back with 0 or a negated errno. ``later``: schedule a call.
    ``broke``, ``healed``: notify the kernel, the log and the group.
    """

    def __init__(
        self,
        tree: Callable[[], Tree],
        *,
        write: Callable[[Done], None],
        later: Callable[[float, Callable[[], None]], object],
        broke: Callable[[Exception], None],
        healed: Callable[[], None],
    ) -> None:
        self._tree = tree
        self._write = write
        self._later = later
        self._broke = broke
        self._healed = healed
        self._trying = False

    def failed(self, error: Exception) -> None:
        """A transaction failed; in memory everything is there."""
        if self._tree().error:
            return
        self._tree().error = True
        self._broke(error)
        # In a cluster the next message makes the machine leave and ask for this too; but none may come.
        self._later(RETRY_STORE, self.retry)

    def retry(self) -> None:
        """Try now. One try at a time."""
        if not self._trying:
            self._trying = True
            self._write(self._tried)

    def _tried(self, result: int) -> None:
        self._trying = False
        if result < 0:
            self._later(RETRY_STORE, self.retry)
            return
        self._tree().error = False
        self._healed()
