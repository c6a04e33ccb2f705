"""How long the running Corosync can keep the healthy nodes waiting after one node has failed."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final, NamedTuple

from quorate.base.errors import ClusterError
from quorate.base.process.commands import CommandError
from quorate.corosync.cmap import Cmap
from quorate.corosync.errors import CsError, MissingLibraryError
from quorate.ha.engine.timing import RENEW_INTERVAL, stall_margin
from quorate.node.host import Host

DEFAULT_SYNC_TIMEOUT_MS: Final = 30_000
"""How long a new membership waits for the QDevice; see corosync-qdevice(8)."""
STALL_PER_TOKEN: Final = 2.2
"""By default, ``consensus`` is 1.2 times ``token``."""
QUERY_SECONDS: Final = 5.0
"""Corosync answers at once, unless it hangs."""
_TOTEM: Final = "runtime.config.totem."
_DEVICE: Final = "quorum.device."


class Stall(NamedTuple):
    """``membership_ms``: token plus consensus. ``device_ms``: the wait for the QDevice."""

    membership_ms: int
    device_ms: int = 0

    @property
    def seconds(self) -> float:
        return (self.membership_ms + self.device_ms) / 1000


def read_stall_time(sync_timeout_ms: int | None = None) -> float | None:
    """Return the seconds, or None if Corosync does not answer.

    ``sync_timeout_ms`` replaces the value of the QDevice, if there is one.
    """
    try:
        with Cmap() as cmap:
            return _parse_stall(cmap.find, sync_timeout_ms).seconds
    except (CsError, MissingLibraryError, ValueError):
        return None


def query_stall(host: Host) -> Stall:
    """Read the timeouts in force. Unlike `Cmap`, this gives up if Corosync hangs. Raises ClusterError."""
    try:
        output = host.run(["corosync-cmapctl", _TOTEM, _DEVICE], timeout=QUERY_SECONDS).stdout
        return _parse_stall(dict(re.findall(r"^(\S+) \(\w+\) = (.*)$", output, re.MULTILINE)).get)
    except (CommandError, ValueError) as err:
        raise ClusterError(
            f"unable to read Corosync's timeouts: {err}; see 'systemctl status corosync'"
        ) from err


def check_stall(stall: Stall, watchdog_timeout: float) -> str | None:
    """Return why the stall does not fit the standard watchdog timeout, with settings that do; or None. Pure.

    This covers fast failover, which lengthens its timeout with the stall, up to the standard one.
    """
    budget = watchdog_timeout - stall_margin(RENEW_INTERVAL)
    if stall.seconds <= budget:
        return None
    device_ms = min(stall.device_ms, DEFAULT_SYNC_TIMEOUT_MS)
    token = int((budget - device_ms / 1000) / STALL_PER_TOKEN) * 1000
    parts = "token + consensus" + " + the QDevice's sync_timeout" * bool(device_ms)
    device = f", and set the QDevice's 'sync_timeout: {device_ms}'" * (device_ms < stall.device_ms)
    return (
        f"Corosync takes {stall.seconds:.1f} s to drop a failed node ({parts}), but the watchdog's"
        f" {watchdog_timeout:.0f} s allow only {budget:.0f} s. In corosync.conf, set 'token: {token}' or less"
        f" and 'token_coefficient: 0', without 'consensus'{device}"
    )


def _parse_stall(find: Callable[[str], object], sync_timeout_ms: int | None = None) -> Stall:
    """Raises ValueError."""
    membership_ms = sum(int(str(find(_TOTEM + key))) for key in ("token", "consensus"))
    if not find(_DEVICE + "model"):
        return Stall(membership_ms)
    device_ms = sync_timeout_ms or find(_DEVICE + "sync_timeout") or DEFAULT_SYNC_TIMEOUT_MS
    return Stall(membership_ms, int(str(device_ms)))
