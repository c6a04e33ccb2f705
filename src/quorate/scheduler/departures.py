"""Checks regularly that the owners of API tokens are still in their directories."""

from __future__ import annotations

from functools import partial
from typing import Final

from quorate.base.settings import Settings
from quorate.scheduler.planner import Spawner

INTERVAL: Final = 3600.0
"""Seconds between checks. Every node makes its own, which takes one search for each owner."""


class DeparturePlanner:
    """Implements `kinds.Planner`."""

    def __init__(self, settings: Settings) -> None:
        self._settings, self._checked = settings, 0.0

    def poll(self, now: float, children: Spawner) -> None:
        if abs(now - self._checked) >= INTERVAL:
            self._checked = now
            children.spawn("check of the directories' users", partial(_check, self._settings))


def _check(settings: Settings) -> None:
    from quorate.realmsync.departures import disable_departed_users  # the daemon itself does not need it

    disable_departed_users(settings)
