"""Kills the tasks of scheduled jobs that execute nothing. Their locks would keep all later runs waiting."""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import Final

from quorate.base.process.blocked import BlockedProcesses
from quorate.node.host import Host
from quorate.scheduler.planner import Spawner
from quorate.tasks import TaskStore
from quorate.tasks.store import TaskStoreError
from quorate.tasks.worker import kill_task

_log = logging.getLogger(__name__)

TYPES: Final = frozenset({"vzdump", "restoretest", "auth-realm-sync", "maintenance"})
TIMEOUT: Final = 900.0
"""Seconds; well above the timeouts with which these tasks notice a hanging storage by themselves."""


class StalledTaskPlanner:
    """Implements `kinds.Planner`. It takes one sample each time that it is polled."""

    def __init__(self, host: Host) -> None:
        self._host, self._blocked = host, BlockedProcesses(TIMEOUT)
        self._store = TaskStore(host.settings)

    def poll(self, now: float, children: Spawner) -> None:
        with suppress(TaskStoreError):  # the list is busy; the next poll is within a minute
            upids = (task.upid for task in self._store.active() if task.running and task.upid.type in TYPES)
            running = {upid.pid: upid for upid in upids}
            for pid in self._blocked.expired(running, self._host.clock.monotonic()):
                reason = f"it made no progress for {TIMEOUT / 60:g} min and was killed"
                _log.warning("task %s: %s", running[pid], reason)
                kill_task(running[pid], self._host.settings, reason)  # cleaned up as after a crash
