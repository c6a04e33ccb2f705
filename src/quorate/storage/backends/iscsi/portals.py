"""Remembers through which portals this node has reached a target, to notice a move or a missing path.

A session does not show which configured portal led to it, and a copy of a server has the same names and
WWIDs as the original.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from quorate.base.records import Record
from quorate.node.host import Host
from quorate.storage.backends.iscsi.target import Target, parse_portal
from quorate.storage.backends.lvm.group import configured_storages
from quorate.storage.names import StorageError

DIRECTORY: Final = "/var/lib/pve-manager/iscsi-portals"


class PortalHistory:
    """``configured``: the values of ``portal`` that were activated. ``used``: the portals of sessions."""

    def __init__(self, host: Host, target: Target) -> None:
        self._host, self._target = host, target
        self._record = Record(host.settings.at(DIRECTORY) / f"{target.name}.json")
        saved = self._record.read_if_valid(
            lambda saved: (set(map(str, saved["configured"])), set(map(str, saved["used"])))
        )
        self.configured, self.used = saved or (set(), set())

    def former_portals(self) -> set[str]:
        """Return what the target's portal has replaced in storage.cfg, until this node has followed."""
        if str(self._target.portal) in self.configured:
            return set()
        former = set(self.configured)
        for storage in configured_storages(self._host).values():
            if storage.kind == "iscsi" and storage.options.get("target") == self._target.name:
                with suppress(StorageError):
                    former.discard(str(parse_portal(str(storage.options["portal"]))))
        return former

    def pending_move(self) -> str | None:
        """Describe the problem if this node's sessions may still lead to the former server."""
        if (former := self.former_portals()) and self._target.sessions():
            return (
                f"its portal is now '{self._target.portal}', but node '{self._host.node}' is still logged in"
                f" through '{min(former)}'"
            )
        return None

    def update(self) -> None:
        """Record a successful activation."""
        former = self.former_portals()
        configured = (self.configured - former) | {str(self._target.portal)}
        used = {str(session.portal) for session in self._target.sessions() if session.is_working}
        used |= set() if former else self.used
        if (configured, used) != (self.configured, self.used):
            with suppress(OSError):  # a full root file system must not stop guests; this is tried again
                self._record.write({"configured": sorted(configured), "used": sorted(used)})
