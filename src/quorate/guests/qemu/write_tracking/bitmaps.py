"""The dirty bitmaps of a running VM. They are named after states, and never cleared or stored in images."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from typing import Any, Final

from quorate.guests.qemu.disk_view import graph
from quorate.guests.qemu.disk_view.graph import Role, name_of
from quorate.guests.qemu.disk_view.locks import Purpose, graph_lock, socket_path
from quorate.guests.qemu.qmp.kept_monitor import KeptMonitor
from quorate.guests.qemu.run.runtime import running_pid
from quorate.guests.qemu.write_tracking.tracker import Tracker
from quorate.node.host import Host
from quorate.storage.replicas.clusters import CLUSTER, Ranges, covering
from quorate.storage.replicas.files import LOCK_TIMEOUT, LocalDirectory
from quorate.storage.replicas.local import extents, open_store
from quorate.storage.replicas.paths import runtime_directory
from quorate.storage.replicas.store import Store
from quorate.storage.storages import Storages
from quorate.storage.transfer.libnbd import ALLOCATION, DIRTY, READS_AS_ZERO, NbdClient

PREFIX: Final = "replica-"
_COPY: Final = name_of(Purpose.REPLICATION, "tracking", Role.BITMAP)
"""A bitmap cannot be exported while it records, so a copy is. It is cleaned up like a view's."""


def store_of(host: Host, vmid: int, lock_timeout: float = LOCK_TIMEOUT) -> Store:
    def check_unneeded(volid: str) -> None:
        from quorate.guests.core.volumes.deletion import (  # a start does not need it
            other_references,
            refuse_references,
        )

        refuse_references(volid, other_references(host, volid))

    return open_store(host, vmid, Storages(host).driver, lock_timeout, check_unneeded)


def runtime_of(host: Host, vmid: int) -> LocalDirectory:
    path = runtime_directory(host.settings, vmid)
    return LocalDirectory(path, path / "lock")


@contextmanager
def tracking(host: Host, vmid: int, store: Store) -> Iterator[tuple[Tracker, QemuBitmaps | None]]:
    """Hold the store's lock, and the monitor if the VM has a process. Hold no monitor before.

    Raises GuestError, MonitorError, StorageError.
    """
    with store.locked(), ExitStack() as stack:
        bitmaps = None
        if running_pid(host.settings, vmid) is not None:
            stack.enter_context(graph_lock(host.settings, vmid))
            bitmaps = QemuBitmaps(host, vmid, stack.enter_context(closing(KeptMonitor(host, vmid))))
        yield Tracker(store, runtime_of(host, vmid), bitmaps), bitmaps


class QemuBitmaps:
    """See `tracker.Bitmaps`. Volumes are recognized by their path, whatever the config says."""

    def __init__(self, host: Host, vmid: int, monitor: KeptMonitor) -> None:
        self.monitor = monitor
        self._storages, self._socket = Storages(host), socket_path(host.settings, vmid)
        self._paths: dict[str, str] = {}
        self.drives = graph.drive_nodes(monitor, blocks := monitor.execute("query-block"))
        self._keys: dict[str, str] = {}
        """Of the writable drives, by path."""
        self._counts: dict[str, dict[str, int]] = {}
        """Dirty bytes by key and bitmap."""
        self._load(blocks)

    def refresh(self) -> None:
        """Query the bitmaps again, as `read` needs it after the guest has run."""
        self._load(self.monitor.execute("query-block"))

    def dirty_bytes(self, volid: str, state: str) -> int:
        """Return a bitmap's count at the last query."""
        return self._counts[self._drive(volid)[0]][PREFIX + state]

    def _load(self, blocks: Sequence[Any]) -> None:
        by_name = {
            block["inserted"]["node-name"]: block["inserted"] for block in blocks if "inserted" in block
        }
        if any(drive.node not in by_name for drive in self.drives.values()):  # it is below a view
            nodes = self.monitor.execute("query-named-block-nodes", {"flat": True})
            by_name = {node["node-name"]: node for node in nodes}
        paths = {key: graph.node_path(by_name[drive.node]["file"]) for key, drive in self.drives.items()}
        for key, drive in self.drives.items():
            if not drive.read_only:
                node, path = by_name[drive.node], paths[key]
                if not path.startswith("rbd:") or [*paths.values()].count(path) == 1:  # of two Ceph clusters
                    self._keys[path] = key
                named = [bitmap for bitmap in node.get("dirty-bitmaps", ()) if "name" in bitmap]
                self._counts[key] = {bitmap["name"]: bitmap["count"] for bitmap in named}

    def key_of(self, volid: str) -> str | None:
        """Return the drive through which QEMU writes to a volume."""
        if volid not in self._paths:
            self._paths[volid] = graph.node_path(self._storages.path(volid))
        return self._keys.get(self._paths[volid])

    def states(self, volid: str) -> list[str] | None:
        if (key := self.key_of(volid)) is None:
            return None
        return [name.removeprefix(PREFIX) for name in self._counts[key] if name.startswith(PREFIX)]

    def add(self, volid: str, state: str) -> None:
        key, node = self._drive(volid)
        arguments = {"node": node, "name": PREFIX + state, "granularity": CLUSTER}
        self.monitor.execute("block-dirty-bitmap-add", arguments)
        self._counts[key][PREFIX + state] = 0

    def remove(self, volid: str, state: str) -> None:
        key, node = self._drive(volid)
        self.monitor.execute("block-dirty-bitmap-remove", {"node": node, "name": PREFIX + state})
        del self._counts[key][PREFIX + state]

    def read(self, volid: str, state: str) -> Ranges:
        key, node = self._drive(volid)
        if not self._counts[key][PREFIX + state]:
            return ()
        copy = {"node": node, "name": _COPY}
        if _COPY in self._counts[key]:  # of a killed process
            graph.remove_exports(self.monitor, _COPY)
            self.monitor.execute("block-dirty-bitmap-remove", copy)
        self.monitor.execute("block-dirty-bitmap-add", {**copy, "granularity": CLUSTER, "disabled": True})
        self._counts[key][_COPY] = 0
        merge = {"node": node, "target": _COPY, "bitmaps": [PREFIX + state]}
        self.monitor.execute("block-dirty-bitmap-merge", merge)
        with self._exported(volid, f"qemu:dirty-bitmap:{_COPY}", bitmaps=[_COPY]) as client:
            ranges = covering(extents(client, DIRTY, is_set=True))
        self.monitor.execute("block-dirty-bitmap-remove", copy)
        del self._counts[key][_COPY]
        return ranges

    def allocated(self, volid: str) -> Ranges:
        """Return the clusters outside which the disk reads as zeros now."""
        with self._exported(volid, ALLOCATION) as client:
            return covering(extents(client, READS_AS_ZERO, is_set=False))

    def drain(self) -> None:
        """Wait for the writes in flight, which set their bits only when they complete."""
        self.monitor.execute("transaction", {"actions": []})
        self.refresh()

    @contextmanager
    def _exported(self, volid: str, context: str, **options: object) -> Iterator[NbdClient]:
        is_serving = self._socket.exists()
        graph.start_server(self.monitor, self._socket)
        try:
            graph.remove_exports(self.monitor, _COPY)
            graph.export(self.monitor, _COPY, self._drive(volid)[1], **options)
            with closing(NbdClient(self._socket, _COPY, f"'{volid}'", context)) as client:
                yield client
        finally:
            graph.remove_exports(self.monitor, _COPY)
            if not is_serving:
                graph.remove(self.monitor, self._socket, [])

    def _drive(self, volid: str) -> tuple[str, str]:
        key = self.key_of(volid)
        assert key is not None
        return key, self.drives[key].node
