"""How long the running Corosync can keep the healthy nodes waiting after one node has failed."""

from __future__ import annotations

from typing import Final

from quorate.corosync.cmap import Cmap
from quorate.corosync.errors import CsError, MissingLibraryError

DEFAULT_SYNC_TIMEOUT_MS: Final = 30_000
"""How long a new membership waits for the QDevice; see corosync-qdevice(8)."""


def read_stall_time(sync_timeout_ms: int | None = None) -> float | None:
    """Return the seconds, or None if Corosync does not answer.

    ``sync_timeout_ms`` replaces the value of the QDevice, if there is one.
    """
    try:
        with Cmap() as cmap:
            total = sum(int(cmap.get(f"runtime.config.totem.{key}")) for key in ("token", "consensus"))
            if cmap.find("quorum.device.model"):
                total += sync_timeout_ms or int(
                    cmap.find("quorum.device.sync_timeout") or DEFAULT_SYNC_TIMEOUT_MS
                )
    except (CsError, MissingLibraryError, ValueError):
        return None
    return total / 1000
