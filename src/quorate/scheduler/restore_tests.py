"""Cleans up after a restore test that has died together with its watcher, as in a power cut."""

from __future__ import annotations

import logging
from functools import partial
from typing import Final

from quorate.backup.restore_test.records import read_in_progress
from quorate.base.errors import QuorateError
from quorate.node.host import Host
from quorate.scheduler.planner import Spawner

_log = logging.getLogger(__name__)

INTERVAL: Final = 55.0
"""Seconds between attempts."""


class CleanupPlanner:
    """Implements `kinds.Planner`."""

    def __init__(self, host: Host) -> None:
        self._host, self._attempted = host, 0.0

    def poll(self, now: float, children: Spawner) -> None:
        if abs(now - self._attempted) >= INTERVAL and read_in_progress(self._host.cfs, self._host.node):
            self._attempted = now
            children.spawn("cleanup after a restore test", partial(_clean_up, self._host))


def _clean_up(host: Host) -> None:
    from quorate.backup.restore_test.cleanup import clean_up_if_idle  # the daemon itself does not need it

    try:
        clean_up_if_idle(host)
    except (QuorateError, OSError) as err:
        _log.warning("unable to remove the temporary guest of a restore test: %s", err)
