"""Activates storages that another node added, or that need a login, an import or a mount after a boot.

Each attempt runs in a transient unit: the daemon's sandbox forbids mounts and loading modules.
"""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Set
from typing import Final

from quorate.base.errors import raising
from quorate.base.process.commands import CommandError, start
from quorate.base.process.units import unconfined
from quorate.base.settings import Settings
from quorate.config.storage import Storage
from quorate.storage.attempts import Attempt, fingerprint
from quorate.storage.backends.iscsi.recovery import broken_sessions
from quorate.storage.backends.table import DRIVERS
from quorate.storage.space import SpaceError
from quorate.storage.status import missing_tools
from quorate.storage.usage import Dataset, Directory, IscsiTarget, Status, ThinPool, VolumeGroup

KINDS: Final = tuple(DRIVERS)
RETRY_INTERVAL: Final = 120.0
"""Seconds between attempts for one storage; each costs a Python start."""
BROKEN_SESSION_INTERVAL: Final = 20.0
"""The same while an iSCSI session is down: it may need help, and its guests get I/O errors after 120 s."""
MAX_RUNNING: Final = 4
SLOW_AFTER: Final = 15.0
"""Seconds after which an attempt no longer counts against `MAX_RUNNING`, so it cannot starve the others."""
TIMEOUT: Final = 7200.0
"""Seconds until an attempt is killed. Each tool has a shorter limit; checking a thin pool has the longest."""
_NO_FAILED_UNIT: Final = ("SuccessExitStatus=1 SIGTERM",)
"""A failure appears in the storage's status instead."""


def needs_activation(storage: Storage, status: Status, attempt: Attempt, mounted: Set[str]) -> bool:
    """Decide from the storage's query and its last attempt."""
    place = status.storage.place
    if isinstance(place, IscsiTarget):  # an active target may have lost a path, or got a new LUN
        return True
    if isinstance(status.space, SpaceError):
        return status.space.absent
    if attempt.fingerprint == fingerprint(storage, status, mounted):
        return bool(attempt.failure)
    # These respond even without their directories or mounts, or when another one has taken their name
    return isinstance(place, Directory | Dataset | VolumeGroup | ThinPool)


class Activator:
    """Never waits. A process that hangs is not started a second time."""

    def __init__(
        self, settings: Settings, node: str, monotonic: Callable[[], float] = time.monotonic
    ) -> None:
        self._argv = [sys.executable, "-I", "-m", "quorate.storage.activate", str(settings.root), node]
        self._settings = settings
        self._monotonic = monotonic
        self._due: Mapping[str, Storage] = {}
        self._running: dict[str, subprocess.Popen[bytes]] = {}
        self._attempts: dict[str, float] = {}
        self._last: dict[str, float] = {}
        """Unlike attempts these do not expire, so that every storage gets its turn."""

    def __call__(self, storages: Mapping[str, Storage]) -> None:
        """Start an attempt for each storage that is due. Raises OSError."""
        now = self._monotonic()
        self._running = {name: process for name, process in self._running.items() if process.poll() is None}
        self._attempts = {
            name: when
            for name, when in self._attempts.items()
            if now - when < self._interval(storages.get(name)) and storages.get(name) == self._due.get(name)
        }
        self._due = dict(storages)
        self._last = {name: when for name, when in self._last.items() if name in storages}
        for name, storage in sorted(storages.items(), key=lambda item: self._last.get(item[0], -1.0)):
            recent = {other for other, when in self._attempts.items() if now - when < SLOW_AFTER}
            if len(self._running.keys() & recent) >= MAX_RUNNING:
                return
            is_due = name not in self._running and name not in self._attempts
            if is_due and storage.kind in KINDS and not missing_tools(storage):
                self._attempts[name] = self._last[name] = now
                with raising(OSError, CommandError):
                    self._running[name] = start(self._command(name))

    def _interval(self, storage: Storage | None) -> float:
        if storage is None or storage.kind != "iscsi":
            return RETRY_INTERVAL
        is_broken = broken_sessions(self._settings, str(storage.options.get("target")))
        return BROKEN_SESSION_INTERVAL if is_broken else RETRY_INTERVAL

    def _command(self, name: str) -> list[str]:
        return unconfined(
            self._settings,
            [*self._argv, name],
            unit=f"storage-activation-{name}.service",
            description=f"Activation of storage {name}",
            timeout=TIMEOUT,
            properties=_NO_FAILED_UNIT,
        )
