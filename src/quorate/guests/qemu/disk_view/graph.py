"""Inserts the filters of a view into a running QEMU's block graph, and removes them.

    device -> slot(site) -> slot(backup) -> slot(replication) -> the drive's own node

A slot is a raw node that passes everything on. A cut points it at a copy-before-write filter over the node
below it, so the views of all purposes are independent. All names are fixed and removal works from what QEMU
reports, so it can start from any state in which a killed process has left the graph.

Hold `locks.graph_lock`. Everything raises MonitorError or ViewError.
"""

from __future__ import annotations

import json
import re
import socket
import time
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from enum import StrEnum
from pathlib import Path
from typing import Any, Final, NamedTuple

from quorate.guests.qemu.disk_view.disk import CLUSTER, Range
from quorate.guests.qemu.disk_view.locks import NODE_PREFIX, Purpose, ViewError
from quorate.guests.qemu.disks.block_jobs import inserted_image
from quorate.guests.qemu.hardware.disks import SAFE_IOTHREADS
from quorate.guests.qemu.qmp.kept_monitor import KeptMonitor
from quorate.guests.qemu.qmp.monitor import FLUSH_SECONDS, RefusedError
from quorate.storage.transfer.libnbd import DIRTY, NbdClient, NbdError, short_path

EXPORT_TIMEOUT: Final = 60.0
"""Seconds for an export to finish its requests and disappear."""
POLL_INTERVAL: Final = 0.05

_PASS_THROUGH: Final = ("scsi-block", "scsi-generic")
_DRIVE: Final = "drive-"
_UNMAP: Final = {"discard": "unmap"}


class Role(StrEnum):
    SLOT = "slot"
    FILTER = "cbw"
    SCRATCH = "scratch"
    SNAPSHOT = "data"
    """Also the name of the export, even if that shows the drive's own node."""
    BITMAP = "dirty"


class DriveNode(NamedTuple):
    """A drive of a running VM."""

    node: str
    """The drive's own node, below all views. Dirty bitmaps belong here."""
    device: str
    """The QOM path of the guest's device."""
    size: int
    read_only: bool


def name_of(purpose: Purpose, key: str, role: Role) -> str:
    """Return the name of a node or export; QEMU allows 31 characters."""
    return f"{_prefix(purpose)}{key}-{role}"


def drive_nodes(monitor: KeptMonitor, blocks: Sequence[Any] | None = None) -> dict[str, DriveNode]:
    """Return the drives that have a medium, by config key. Needs no lock. ``blocks``: of ``query-block``."""
    children: Mapping[str, str] = {}
    if has_views(blocks := monitor.execute("query-block") if blocks is None else blocks):
        children, blocks = _children(monitor), monitor.execute("query-block")
    drives = {}
    for block in blocks:
        if "inserted" in block and "qdev" in block and block["device"].startswith(_DRIVE):
            image, device = block["inserted"], block["qdev"]
            drives[block["device"].removeprefix(_DRIVE)] = DriveNode(
                _below_views(children, image["node-name"]),
                device if device.startswith("/") else f"/machine/peripheral/{device}",
                image["image"]["virtual-size"],
                image["ro"],
            )
    return drives


def has_views(blocks: Iterable[Any]) -> bool:
    """Return whether a result of ``query-block`` shows the nodes of a view instead of a drive's own."""
    return any(
        block["inserted"]["node-name"].startswith(NODE_PREFIX) for block in blocks if "inserted" in block
    )


def node_path(name: str) -> str:
    """Return the file or device of a node. QEMU names one that has special options by their JSON.

    For a Ceph image, also from `Storages.path`, it is ``rbd:POOL[/NAMESPACE]/IMAGE``. Its other options
    differ in a confined QEMU, so that does not show the Ceph cluster.
    """
    if name.startswith("rbd:"):
        return "rbd:" + re.split(r"(?<!\\):", name)[1].replace("\\:", ":")
    options = json.loads(name.removeprefix("json:")) if name.startswith("json:") else name
    while isinstance(options, dict):
        if options.get("driver") == "rbd":
            return "rbd:" + "/".join(filter(None, map(options.get, ("pool", "namespace", "image"))))
        options = options.get("filename", options.get("file", ""))
    return str(options)


def check_filterable(monitor: KeptMonitor, drives: Mapping[str, DriveNode]) -> None:
    """Raise ViewError unless a filter would see all writes to these drives, and is safe to insert."""
    if jobs := monitor.execute("query-block-jobs"):
        raise ViewError(f"{jobs[0]['device']} is being copied: wait for that task to finish")
    for key, drive in drives.items():
        if monitor.execute("qom-get", {"path": drive.device, "property": "type"}) in _PASS_THROUGH:
            raise ViewError(
                f"'{key}' passes SCSI commands through, so it cannot be read consistently while the VM runs:"
                " exclude it with 'backup=0' and 'replicate=0'"
            )
    version = monitor.execute("query-version")["qemu"]
    if (version["major"], version["minor"]) < SAFE_IOTHREADS and monitor.execute("query-iothreads"):
        raise ViewError("this QEMU can crash if disks with I/O threads are filtered: restart the VM without")


def start_server(monitor: KeptMonitor, path: Path) -> None:
    """Start QEMU's NBD server on a socket that only root can use, unless another view has done so."""
    if path.exists():
        return
    try:
        with socket.socket(socket.AF_UNIX) as listener, short_path(path) as name:
            listener.bind(name)
            path.chmod(0o600)
            listener.listen()
            monitor.open().pass_fd("view", listener.fileno())
    except OSError as err:
        raise ViewError(f"unable to listen on '{path}': {err.strerror}") from err
    try:
        monitor.execute("nbd-server-start", {"addr": {"type": "fd", "data": {"str": "view"}}})
    except RefusedError as err:
        path.unlink()
        raise ViewError(f"QEMU's NBD server is not available, a migration may use it: {err.reason}") from err


def insert(monitor: KeptMonitor, purpose: Purpose, key: str, drive: DriveNode, scratch: str) -> None:
    """Prepare the cut of a drive. ``scratch``: the path of an empty file of the drive's size."""
    children, below = _children(monitor), drive.node
    for owner in reversed(Purpose):
        slot = name_of(owner, key, Role.SLOT)
        if slot not in children:
            monitor.execute("blockdev-add", _slot_options(slot, below))
        if owner is purpose:
            source = below
        below = slot
    _attach(monitor, key, drive, below)
    target = name_of(purpose, key, Role.SCRATCH)
    file = {"driver": "file", "filename": scratch, "locking": "off", "cache": {"no-flush": True}}
    monitor.execute("blockdev-add", {"node-name": target, **file, **_UNMAP})
    # No cbw-timeout: QEMU 7.2 keeps it in 32 bits of nanoseconds
    options = {"driver": "copy-before-write", "file": source, "target": target, **_UNMAP}
    node = name_of(purpose, key, Role.FILTER)
    monitor.execute("blockdev-add", {"node-name": node, "on-cbw-error": "break-snapshot", **options})


def cut(monitor: KeptMonitor, purpose: Purpose, keys: Collection[str]) -> None:
    """Send the guest's writes through the filters, atomically for all drives, and export the snapshots."""
    _reopen(monitor, {name_of(purpose, key, Role.SLOT): name_of(purpose, key, Role.FILTER) for key in keys})
    for key in keys:
        name, source = name_of(purpose, key, Role.SNAPSHOT), name_of(purpose, key, Role.FILTER)
        options = {"driver": "snapshot-access", "node-name": name, "file": source, **_UNMAP}
        monitor.execute("blockdev-add", options)
        export(monitor, name, name, writable=True)  # for trim; the driver refuses writes


def export(monitor: KeptMonitor, name: str, node: str, **options: object) -> None:
    """Export a node through the server of `start_server`."""
    arguments = {"type": "nbd", "id": name, "name": name, "node-name": node, **options}
    monitor.execute("block-export-add", arguments)


def remove_exports(monitor: KeptMonitor, prefix: str) -> None:
    """Remove the exports whose names begin with ``prefix``, and wait until they are gone."""
    deadline = time.monotonic() + EXPORT_TIMEOUT
    while exports := [e for e in monitor.execute("query-block-exports") if e["id"].startswith(prefix)]:
        if time.monotonic() > deadline:
            raise ViewError(f"export '{exports[0]['id']}' still waits for its storage or its client")
        if all(entry["shutting-down"] for entry in exports):
            monitor.wait_for_event(POLL_INTERVAL)
        for entry in exports:
            if not entry["shutting-down"]:
                monitor.execute("block-export-del", {"id": entry["id"], "mode": "hard"})


def dirty_ranges(
    monitor: KeptMonitor, path: Path, name: str, node: str, bitmaps: Iterable[str]
) -> list[Range]:
    """Return the union of a node's bitmaps. One that records cannot be exported, so the copy ``name`` is."""
    copy, ranges, position = {"node": node, "name": name}, list[Range](), 0
    monitor.execute("block-dirty-bitmap-add", {**copy, "granularity": CLUSTER, "disabled": True})
    monitor.execute("block-dirty-bitmap-merge", {"node": node, "target": name, "bitmaps": list(bitmaps)})
    export(monitor, name, node, bitmaps=[name])
    with closing(
        NbdClient(path, name, f"the bitmap of '{_key(name)}'", f"qemu:dirty-bitmap:{name}")
    ) as client:
        while position < client.size:
            for start, position, flags in client.extents(position, client.size):  # noqa: B020
                if flags & DIRTY:
                    is_adjacent = ranges and ranges[-1][1] == start
                    ranges.append((ranges.pop()[0] if is_adjacent else start, position))
    remove_exports(monitor, name)
    monitor.execute("block-dirty-bitmap-remove", copy)
    return ranges


def discard_snapshots(path: Path, exports: Iterable[str]) -> None:
    """Empty the scratch files and stop copying to them. Needs neither monitor nor lock, and never fails."""
    for name in exports:
        with suppress(NbdError), closing(NbdClient(path, name, name)) as client:
            client.trim(0, client.size)


def remove(monitor: KeptMonitor, path: Path, purposes: Iterable[Purpose]) -> None:
    """Remove the views of these purposes, then the slots and the server unless another view needs them."""
    for purpose in purposes:
        _remove_view(monitor, purpose)
    children = _children(monitor)
    filtered = {_key(name) for name in _with_role(children, NODE_PREFIX, Role.FILTER)}
    unused = {_key(name) for name in _with_role(children, NODE_PREFIX, Role.SLOT)} - filtered
    drives = drive_nodes(monitor) if unused else {}
    for key in unused:
        if key in drives:  # else it was unplugged
            _attach(monitor, key, drives[key], drives[key].node)
        _delete(monitor, [slot for owner in Purpose if (slot := name_of(owner, key, Role.SLOT)) in children])
    exports = [entry["id"] for entry in monitor.execute("query-block-exports")]
    if path.exists() and not filtered and not any(name.startswith(NODE_PREFIX) for name in exports):
        if not exports:  # else the socket is stale, and the server is a migration's
            with suppress(RefusedError):  # it was never started
                monitor.execute("nbd-server-stop")
        path.unlink(missing_ok=True)


def _remove_view(monitor: KeptMonitor, purpose: Purpose) -> None:
    prefix = _prefix(purpose)
    remove_exports(monitor, prefix)
    for node in monitor.execute("query-named-block-nodes", {"flat": True}):
        for bitmap in node.get("dirty-bitmaps", ()):
            if bitmap.get("name", "").startswith(prefix):
                arguments = {"node": node["node-name"], "name": bitmap["name"]}
                monitor.execute("block-dirty-bitmap-remove", arguments)
    children = _children(monitor)
    _delete(monitor, _with_role(children, prefix, Role.SNAPSHOT))
    filters, slots = _with_role(children, prefix, Role.FILTER), _with_role(children, prefix, Role.SLOT)
    _reopen(monitor, {slot: children[children[slot]] for slot in slots if children[slot] in filters})
    _delete(monitor, [*filters, *_with_role(children, prefix, Role.SCRATCH)])


def _children(monitor: KeptMonitor) -> dict[str, str]:
    """Return each node's ``file`` child, or an empty string."""
    nodes: list[Mapping[str, Any]] = monitor.execute("query-blockstats", {"query-nodes": True})
    return {node["node-name"]: node.get("parent", {}).get("node-name", "") for node in nodes}


def _below_views(children: Mapping[str, str], node: str) -> str:
    while node.startswith(NODE_PREFIX):
        node = children[node]
    return node


def _attach(monitor: KeptMonitor, key: str, drive: DriveNode, node: str) -> None:
    """Make a node the root of a drive. Its name, I/O limits and error policy stay."""
    image = inserted_image(monitor, key)
    if image is not None and image["node-name"] != node:  # replacing a node with itself aborts QEMU
        arguments = {"path": drive.device, "property": "drive", "value": node}
        monitor.execute("qom-set", arguments, seconds=FLUSH_SECONDS)


def _reopen(monitor: KeptMonitor, children: Mapping[str, str]) -> None:
    if children:
        options = [_slot_options(slot, child) for slot, child in children.items()]
        monitor.execute("blockdev-reopen", {"options": options}, seconds=FLUSH_SECONDS)


def _delete(monitor: KeptMonitor, nodes: Iterable[str]) -> None:
    for node in nodes:
        monitor.execute("blockdev-del", {"node-name": node}, seconds=FLUSH_SECONDS)


def _slot_options(slot: str, child: str) -> dict[str, str]:
    return {"driver": "raw", "node-name": slot, "file": child, **_UNMAP}


def _with_role(nodes: Iterable[str], prefix: str, role: Role) -> list[str]:
    return [name for name in nodes if name.startswith(prefix) and name.endswith(f"-{role}")]


def _prefix(purpose: Purpose) -> str:
    return f"{NODE_PREFIX}{purpose[:4]}-"


def _key(name: str) -> str:
    return name.split("-")[2]
