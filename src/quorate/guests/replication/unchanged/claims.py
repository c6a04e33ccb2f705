"""What the source asks a target to confirm about one replica, and how both sides examine snapshots."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from quorate.storage.names import StorageError, VolumeName, parse_volume_id
from quorate.storage.storages import Storages


class Claim(NamedTuple):
    """The guest's volumes equal ``state``: the name of a bitmap's state, or of a snapshot."""

    vmid: int
    state: str
    sizes: Mapping[str, int]
    """With dirty bitmaps, by volume."""
    snapshots: Mapping[str, str]
    """Otherwise: the identity of each volume's snapshot."""

    @classmethod
    def decode(cls, values: Mapping[str, Any]) -> Claim:
        """Parse the result of ``_asdict``. Raises ValueError, KeyError, TypeError, AttributeError."""
        sizes = {volid: int(size) for volid, size in values["sizes"].items()}
        return cls(int(values["vmid"]), str(values["state"]), sizes, dict(values["snapshots"]))


def unchanged_snapshots(storages: Storages, wanted: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Take pairs of volume and snapshot; return the snapshot's identity for each volume that equals it."""
    by_storage: dict[str, dict[str, str]] = {}
    for volid, snapshot in wanted:
        by_storage.setdefault(volid.partition(":")[0], {})[volid] = snapshot
    found: dict[str, str] = {}
    for storage, snapshots in by_storage.items():
        with suppress(StorageError):  # the jobs' runs report it
            (driver := storages.driver(storage)).activate()
            volids: dict[VolumeName, str] = {
                driver.parse_name(parse_volume_id(volid).name): volid for volid in snapshots
            }
            identities = driver.unchanged_since({name: snapshots[volid] for name, volid in volids.items()})
            found |= {volids[name]: identity for name, identity in identities.items()}
    return found
