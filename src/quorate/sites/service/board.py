"""How the processes of ``pve-sites`` contribute to the node's status, which the main process publishes."""

from __future__ import annotations

import json
import socket
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

from quorate.base.records import Record
from quorate.base.settings import Settings
from quorate.cfs.sites.clearance import RUNTIME
from quorate.cfs.sites.status import NodeStatus
from quorate.config.maintenance.fields import from_values, to_values

_ENTRIES: Final = 20
"""In one datagram."""
_MAX_DATAGRAM: Final = 256 << 10
_BY_LINK: Final = ("sent", "peers", "standbys", "confirmed")


class Board:
    """Children inherit it. It outlives a restart in /run, because the ages in it are hard to come by."""

    def __init__(self, settings: Settings) -> None:
        self.inbox, self._outbox = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.inbox.setblocking(False)
        self._record = Record(settings.at(f"{RUNTIME}/status.json"), durable=False)
        saved = self._record.read_if_valid(lambda values: from_values(NodeStatus, values)) or NodeStatus()
        self.status = replace(saved, is_listening=False, connections={})
        self.vmids: dict[str, int] = {}
        """By the ID of a link: where it was last seen. Only a hint, since a child has it from its fork."""
        for run in self.status.sent.values():
            run["running"] = 0

    def post(self, part: str, entries: Mapping[str, Any]) -> None:
        """In a child: update entries of a part of `NodeStatus`. A dictionary is merged; None removes one."""
        items = [*entries.items()]
        for start in range(0, len(items), _ENTRIES):
            self._outbox.send(json.dumps([part, dict(items[start : start + _ENTRIES])]).encode())

    def collect(self) -> None:
        """In the main process: apply what was posted."""
        with suppress(BlockingIOError):
            while True:
                part, entries = json.loads(self.inbox.recv(_MAX_DATAGRAM))
                known = getattr(self.status, part)
                for key, value in entries.items():
                    if value is None:
                        known.pop(key, None)
                    else:
                        known[key] = {**known.get(key, {}), **value} if isinstance(value, dict) else value

    def keep_only(self, local: Collection[str], owned: Collection[str], linked: Collection[str]) -> None:
        """Forget guests that have left the node, or changed their role. The arguments are links' IDs."""
        wanted = dict(zip(_BY_LINK, (owned, local, {*local} - {*owned}, linked), strict=True))
        for part, links in wanted.items():
            entries = getattr(self.status, part)
            for link in entries.keys() - {*links}:
                del entries[link]

    def save(self) -> None:
        self._record.write(to_values(self.status))
