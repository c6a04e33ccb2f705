"""The dirty bitmaps of incremental backups in a running QEMU. Everything raises MonitorError.

A bitmap is named after a storage and a random state, and holds all changes since that state. Nothing else
is needed to interpret it, so QEMU can migrate it with the guest. Where one is lost, a backup reads the disk.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any, Final

from quorate.config.guest import DRIVES, is_true
from quorate.guests.qemu.config.drives import Drive, is_own_disk
from quorate.guests.qemu.disk_view import graph
from quorate.guests.qemu.qmp.kept_monitor import KeptMonitor
from quorate.storage.replicas.clusters import Ranges

SEGMENT: Final = 4 << 20
"""The unit in which a backup reads a disk again."""
PREFIX: Final = "backup/"
_MARKER_NODE: Final = "backup-marks"
_MAX_WRITE: Final = 1 << 30


def bitmap_name(storage: str, state: str = "") -> str:
    return f"{PREFIX}{storage}/{state}"


def trackable_volumes(vmid: int, conf: Mapping[str, str]) -> dict[str, str]:
    """Return, by key, the volumes that nothing but this VM's QEMU should write."""
    drives = {key: Drive.parse(text) for key, text in conf.items() if key in DRIVES}
    return {
        key: drive.volume
        for key, drive in drives.items()
        if drive.volume is not None
        and is_own_disk(vmid, drive.volume)
        and not (
            drive.is_cdrom or any(is_true(drive.options.get(name)) for name in ("shared", "snapshot", "ro"))
        )
    }


class BackupBitmaps:
    """As they were when this object was created."""

    def __init__(self, monitor: KeptMonitor) -> None:
        self._monitor = monitor
        self.drives = {key: drive for key, drive in graph.drive_nodes(monitor).items() if not drive.read_only}
        self._nodes = self._query_nodes()

    def names(self, key: str, further: Collection[str] = ()) -> list[str]:
        bitmaps = self._nodes[self.drives[key].node].get("dirty-bitmaps", ()) if key in self.drives else ()
        recording = (each.get("name", "") for each in bitmaps if each["recording"])
        return [name for name in recording if name.startswith(PREFIX) or name in further]

    def filename(self, key: str) -> str:
        return graph.node_path(self._nodes[self.drives[key].node]["file"])

    def add(self, key: str, name: str) -> None:
        self._monitor.execute("block-dirty-bitmap-add", _new(self.drives[key].node, name))

    def remove(self, key: str, name: str) -> None:
        self._monitor.execute("block-dirty-bitmap-remove", {"node": self.drives[key].node, "name": name})

    def add_marked(self, key: str, name: str, dirty: Ranges) -> None:
        """Add a bitmap in which these ranges are set, or none at all.

        QEMU has no command that sets bits, so they are written on a null device and merged from there.
        """
        monitor, drive = self._monitor, self.drives[key]
        ranges = [(start, min(end, drive.size)) for start, end in dirty if start < drive.size]
        monitor.execute("blockdev-add", {"driver": "null-co", "node-name": _MARKER_NODE, "size": drive.size})
        try:
            monitor.execute("block-dirty-bitmap-add", _new(_MARKER_NODE, name))
            for start, end in ranges:
                for offset in range(start, end, _MAX_WRITE):
                    write = f'qemu-io {_MARKER_NODE} "write -q -z {offset} {min(_MAX_WRITE, end - offset)}"'
                    monitor.execute("human-monitor-command", {"command-line": write})
            (marks,) = self._query_nodes()[_MARKER_NODE]["dirty-bitmaps"]
            if marks["count"] >= sum(end - start for start, end in ranges):  # qemu-io reports no errors
                merge = {
                    "node": drive.node,
                    "target": name,
                    "bitmaps": [{"node": _MARKER_NODE, "name": name}],
                }
                steps = {"add": _new(drive.node, name), "merge": merge}
                actions = [
                    {"type": f"block-dirty-bitmap-{step}", "data": data} for step, data in steps.items()
                ]
                monitor.execute("transaction", {"actions": actions})
        finally:
            monitor.execute("blockdev-del", {"node-name": _MARKER_NODE})

    def migration_mapping(self, further: Mapping[str, Collection[str]]) -> list[dict[str, object]]:
        """Return the ``block-bitmap-mapping`` for these bitmaps and the ``further`` ones, by key.

        Node names differ on the target.
        """
        return [
            {
                "node-name": drive.node,
                "alias": f"drive-{key}",
                "bitmaps": [{"name": name, "alias": name} for name in names],
            }
            for key, drive in self.drives.items()
            if (names := self.names(key, further.get(key, ())))
        ]

    def _query_nodes(self) -> dict[str, Any]:
        return {
            node["node-name"]: node
            for node in self._monitor.execute("query-named-block-nodes", {"flat": True})
        }


def _new(node: str, name: str) -> dict[str, object]:
    return {"node": node, "name": name, "granularity": SEGMENT}
