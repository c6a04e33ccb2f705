"""The disks that a lossy failover left on a node: ``/etc/pve/nodes/NODE/left-disks/VMID``.

They are the only copy of the lost writes until a run keeps a copy and overwrites them. That may never happen,
as with a disabled job, or after a restore has given the guest other volumes. Everything raises CfsError.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable

from quorate.base.json_text import parse_json
from quorate.cfs.client import Cfs


def read_left_disks(cfs: Cfs, vmid: int, node: str) -> dict[str, int]:
    """Return the time of the recovery by volume ID. A damaged record counts as empty."""
    try:
        return {volid: int(time) for volid, time in parse_json(cfs.read(_path(node, vmid))).items()}
    except (FileNotFoundError, ValueError, TypeError, AttributeError, OverflowError):
        return {}


def record_left_disks(cfs: Cfs, vmid: int, node: str, volumes: Iterable[str], now: float) -> None:
    """A template's volume is left out: nothing was written to it, and that node's linked clones need it."""
    written = (
        volid for volid in volumes if not re.split("[:/]", volid)[-1].startswith(("base-", "basevol-"))
    )
    _write(cfs, vmid, node, read_left_disks(cfs, vmid, node) | dict.fromkeys(written, int(now)))


def forget_left_disks(cfs: Cfs, vmid: int, node: str, volumes: Collection[str]) -> None:
    left = read_left_disks(cfs, vmid, node)
    if not left.keys().isdisjoint(volumes):
        _write(cfs, vmid, node, {volid: time for volid, time in left.items() if volid not in volumes})


def _write(cfs: Cfs, vmid: int, node: str, left: dict[str, int]) -> None:
    path = _path(node, vmid)
    if left:
        cfs.make_directory(path.rpartition("/")[0])
        cfs.write(path, json.dumps(left, sort_keys=True).encode() + b"\n")
    elif cfs.exists(path):
        cfs.remove(path)


def _path(node: str, vmid: int) -> str:
    return f"nodes/{node}/left-disks/{vmid}"
