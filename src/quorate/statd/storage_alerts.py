"""Publishes the warnings about storages, and sends one notification each time a thin pool crosses a limit."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from functools import partial

from quorate.base.settings import Settings
from quorate.notify.detached import send_detached
from quorate.notify.event import Event, Severity
from quorate.storage.backends.lvm.thin_alerts import Gauge, Level, next_level
from quorate.storage.status import Alerts, read_alerts, write_alerts
from quorate.storage.usage import Status, ThinPool

_log = logging.getLogger(__name__)
_send_from_sandbox = partial(send_detached, sandboxed=True)


class StorageAlerts:
    """What was notified is kept in a file, so a restart does not repeat it."""

    def __init__(
        self, settings: Settings, node: str, send: Callable[[Settings, Event], None] = _send_from_sandbox
    ) -> None:
        self._settings = settings
        self._node = node
        self._send = send
        self._saved = read_alerts(settings)
        self._levels = dict(self._saved.levels)

    def update(self, statuses: Sequence[Status], now: float) -> None:
        """Raises OSError if the file cannot be written; the notifications have been sent by then."""
        for status in statuses:
            for gauge in status.gauges:
                before = self._levels.get(gauge.key, Level.OK)
                self._levels[gauge.key] = next_level(before, gauge)
                if self._levels[gauge.key] > before:
                    _log.warning("storage '%s': %s", status.storage.name, gauge.text)
                    self._send(self._settings, self._event(status.storage.name, gauge, now))
        # A pool that does not respond keeps its level; one without a storage loses it
        places = [status.storage.place for status in statuses]
        pools = {f"{place.group}/{place.pool}" for place in places if isinstance(place, ThinPool)}
        self._levels = {
            key: level for key, level in self._levels.items() if level and key.rpartition(":")[0] in pools
        }
        warnings = {status.storage.name: status.warning for status in statuses if status.warning}
        read_only = {status.storage.name: status.read_only for status in statuses if status.read_only}
        alerts = Alerts(warnings, dict(self._levels), read_only)
        if alerts != self._saved:
            write_alerts(self._settings, alerts)
            self._saved = alerts

    def _event(self, storage: str, gauge: Gauge, now: float) -> Event:
        is_full = gauge.level() is Level.FULL
        text = (
            f"Storage '{storage}' on node '{self._node}': {gauge.text}.\n\n"
            "In a full pool, the writes of all its guests stall and then fail. Delete volumes or snapshots,\n"
            "or extend the pool (after 'vgextend', if its volume group has no free space):\n\n"
            f"    {gauge.command}\n"
        )
        return Event(
            f"storage '{storage}' on node '{self._node}' is {'full' if is_full else 'nearly full'}",
            text,
            Severity.ERROR if is_full else Severity.WARNING,
            {"type": "storage", "hostname": self._node},
            time=now,
        )
