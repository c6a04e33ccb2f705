"""Activates storages that another node added, or that need a login, an import or a mount after a boot."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from typing import Final

from quorate.base.commands import CommandError, start
from quorate.base.settings import Settings
from quorate.config.storage import Storage
from quorate.storage.status import missing_tools

KINDS: Final = ("cephfs", "iscsi", "lvm", "lvmthin", "zfspool")
RETRY_INTERVAL: Final = 120.0
"""Seconds between attempts for one storage; each costs a Python start."""
MAX_RUNNING: Final = 4


class Activator:
    """Never waits. A process that hangs is not started a second time."""

    def __init__(
        self, settings: Settings, node: str, monotonic: Callable[[], float] = time.monotonic
    ) -> None:
        self._argv = [sys.executable, "-I", "-m", "quorate.storage.activate", str(settings.root), node]
        self._monotonic = monotonic
        self._running: dict[str, subprocess.Popen[bytes]] = {}
        self._attempts: dict[str, float] = {}

    def __call__(self, storages: Mapping[str, Storage]) -> None:
        """Start an attempt for each storage that is due. Raises OSError."""
        now = self._monotonic()
        self._running = {name: process for name, process in self._running.items() if process.poll() is None}
        self._attempts = {name: when for name, when in self._attempts.items() if now - when < RETRY_INTERVAL}
        for name, storage in storages.items():
            # Only recent attempts count, so that hanging ones do not starve the others
            if len(self._running.keys() & self._attempts.keys()) >= MAX_RUNNING:
                return
            is_due = name not in self._running and name not in self._attempts
            if is_due and storage.kind in KINDS and not missing_tools(storage):
                self._attempts[name] = now
                try:
                    self._running[name] = start([*self._argv, name])
                except CommandError as err:
                    raise OSError(str(err)) from err
