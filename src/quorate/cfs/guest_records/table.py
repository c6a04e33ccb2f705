"""The table of what the cluster records about a guest, and the events that walk it. Raises CfsError, OSError.

A new record that is named after a VMID needs a row here, or the next guest with that VMID inherits it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from enum import Enum, auto
from pathlib import Path
from typing import Any, Final, NamedTuple

from quorate.cfs.client import Cfs
from quorate.cfs.guest_records.backup_status import records_lock


class Fate(Enum):
    """What happens to a record when its guest is gone."""

    DELETE = auto()
    KEEP = auto()
    """It describes data that outlives the guest."""
    DISOWN = auto()
    """Its node still has to act on it, but its ``owner`` loses what it grants."""


class Row(NamedTuple):
    path: str
    """Below /etc/pve, or absolute on each node. ``*`` stands for any text."""
    fate: Fate = Fate.DELETE
    node_key: str = ""
    """The JSON key whose values are node names."""

    def find(self, cfs: Cfs, vmid: int | str = "[0-9]*", node: str = "*") -> list[Path]:
        root = cfs.settings.at("/") if self.is_local else cfs.root
        return sorted(root.glob(self.path.lstrip("/").format(vmid=vmid, node=node)))

    @property
    def is_local(self) -> bool:
        return self.path.startswith("/")


RECORDS: Final = (
    Row("backup-owners/{vmid}.json", Fate.KEEP),
    Row("backup-postponed/{vmid}.*"),
    Row("backup-status/{vmid}.restore-test", node_key="node"),
    Row("backup-status/{vmid}.json", node_key="node"),
    Row("ha/recovered/{vmid}.{node}", Fate.DISOWN, node_key="owner"),
    Row("nodes/{node}/left-disks/{vmid}", Fate.KEEP),
    Row("nodes/{node}/left-snapshots/{vmid}"),
    Row("nodes/{node}/replicas/{vmid}"),  # before the marks, which say that a replica is outdated
    Row("nodes/{node}/released-volumes/{vmid}"),
    Row("protection/{vmid}.json"),
    Row("replica-losses/{vmid}"),
    Row("replica-marks/{vmid}.*"),
    Row("/var/lib/pve-manager/backup-bitmaps/{vmid}.json"),
    Row("/var/lib/pve-manager/replica-volumes/{vmid}.json", Fate.KEEP),
    Row("/var/lib/pve-manager/replicas/{vmid}", Fate.KEEP),
    Row("/var/lib/pve-manager/restore-tests/{vmid}.png"),
    Row("/var/log/pve/replicate/{vmid}-*"),
    Row("backup-status/{vmid}.origin"),  # last: while it exists, an interrupted clean-up is repeated
)


def forget_guest(cfs: Cfs, vmid: int) -> None:
    """Apply the `Fate` of each record in the cluster and on this node. Hold `records_lock`."""
    for row in RECORDS:
        for path in row.find(cfs, vmid) if row.fate is not Fate.KEEP else ():
            if row.fate is Fate.DELETE:
                path.unlink(missing_ok=True)
            else:
                _change_nodes(cfs, path, row.node_key, lambda _: None)


def recorded_ids(cfs: Cfs) -> set[int]:
    """Return the VMIDs that have a record which `forget_guest` would delete."""
    return {_vmid(path) for row in RECORDS if row.fate is Fate.DELETE for path in row.find(cfs)}


def rename_node(cfs: Cfs, old: str, new: str) -> None:
    """Follow a node's new name. The records in its directory move with that."""
    for row in (row for row in RECORDS if row.node_key):
        for path in row.find(cfs):
            with suppress(FileNotFoundError):
                if json.dumps(old).encode() in path.read_bytes():
                    with records_lock(cfs, _vmid(path)):
                        _change_nodes(cfs, path, row.node_key, lambda node: new if node == old else node)
    for row, path in _named_after(cfs, old):
        path.rename(cfs.root / row.path.format(vmid=_vmid(path), node=new))


def _named_after(cfs: Cfs, node: str) -> Iterator[tuple[Row, Path]]:
    for row in RECORDS:
        if "{node}" in row.path and not row.path.startswith("nodes/"):
            yield from ((row, path) for path in row.find(cfs, node=node))


def _vmid(path: Path) -> int:
    return int(re.split("[^0-9]", path.name)[0])


def _change_nodes(cfs: Cfs, path: Path, key: str, change: Callable[[object], object]) -> None:
    """Unknown keys survive, and a damaged file stays as it is."""

    def changed(values: dict[str, Any]) -> dict[str, Any]:
        return {**values, key: change(values[key])} if key in values else values

    with suppress(FileNotFoundError, ValueError):
        content = path.read_bytes()
        if (after := json.loads(content, object_hook=changed)) != json.loads(content):
            cfs.write(str(path.relative_to(cfs.root)), json.dumps(after).encode() + b"\n")
