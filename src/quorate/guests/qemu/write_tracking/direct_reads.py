"""Reads a few changed clusters from a running VM's own disks, without the filters of a view.

The data is one moment only if no write completes meanwhile, which the caller must check afterwards.
Everything raises MonitorError, ViewError or StorageError.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from quorate.guests.qemu.disk_view import graph
from quorate.guests.qemu.disk_view.graph import Role, name_of
from quorate.guests.qemu.disk_view.locks import Purpose
from quorate.guests.qemu.write_tracking.bitmaps import PREFIX, QemuBitmaps
from quorate.storage.replicas import clusters
from quorate.storage.replicas.clusters import CLUSTER, Ranges
from quorate.storage.replicas.local import NbdImage, extents
from quorate.storage.transfer.libnbd import DIRTY, NbdClient


@contextmanager
def direct_reads(bitmaps: QemuBitmaps, socket: Path) -> Iterator[DirectReads]:
    """Use it inside `tracking`, and only while ``socket`` does not exist: the server is stopped afterwards.

    Stopping it removes all exports with one command. What a killed process leaves is cleaned up like a view.
    """
    monitor = bitmaps.monitor
    graph.start_server(monitor, socket)
    try:
        with ExitStack() as stack:
            yield (reads := DirectReads(bitmaps, socket, stack))
        monitor.execute("nbd-server-stop")
        for copy in reads.copies:
            monitor.execute("block-dirty-bitmap-remove", copy)
    except BaseException:
        graph.remove(monitor, socket, [Purpose.REPLICATION])
        raise
    socket.unlink()


class DirectReads:
    """Also serves `Tracker.changes` as its bitmaps."""

    def __init__(self, bitmaps: QemuBitmaps, socket: Path, stack: ExitStack) -> None:
        self._bitmaps, self._socket, self._stack = bitmaps, socket, stack
        self._clients: dict[str, NbdClient] = {}
        self._exports = 0
        self.copies: list[dict[str, str]] = []
        self.add, self.remove = bitmaps.add, bitmaps.remove

    def states(self, volid: str) -> Collection[str] | None:
        return self._bitmaps.states(volid)

    def read(self, volid: str, state: str) -> Ranges:
        if not self._bitmaps.dirty_bytes(volid, state):
            return ()
        monitor, node, name = self._bitmaps.monitor, self._node(volid), self._new_name()
        self.copies.append(copy := {"node": node, "name": name})
        monitor.execute("block-dirty-bitmap-add", {**copy, "granularity": CLUSTER, "disabled": True})
        monitor.execute(
            "block-dirty-bitmap-merge", {"node": node, "target": name, "bitmaps": [PREFIX + state]}
        )
        graph.export(monitor, name, node, bitmaps=[name])
        client = self._connect(volid, name, f"qemu:dirty-bitmap:{name}")
        return clusters.covering(extents(client, DIRTY, is_set=True))

    def content(self, volid: str, ranges: Ranges) -> dict[int, bytes]:
        """Return the clusters by their offsets."""
        if not ranges:
            return {}
        if volid not in self._clients:
            graph.export(self._bitmaps.monitor, name := self._new_name(), self._node(volid))
            self._connect(volid, name)
        image = NbdImage(self._clients[volid], lambda: ranges, is_thin=False)
        return dict(zip(clusters.offsets(ranges), image.read(ranges), strict=True))

    def _connect(self, volid: str, name: str, *context: str) -> NbdClient:
        client = NbdClient(self._socket, name, f"'{volid}'", *context)
        self._clients[volid] = self._stack.enter_context(closing(client))
        return client

    def _new_name(self) -> str:
        self._exports += 1
        return name_of(Purpose.REPLICATION, str(self._exports), Role.BITMAP)

    def _node(self, volid: str) -> str:
        return self._bitmaps.drives[str(self._bitmaps.key_of(volid))].node
