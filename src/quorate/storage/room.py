"""Checks that a storage has enough free space before data is written to it. Raises StorageError."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from quorate.storage.driver import Driver, Feature
from quorate.storage.names import LOST_COPY, StorageError, VolumeName, parse_volume_id
from quorate.storage.traits import traits_of

MIB: Final = 1 << 20
COPY_RESERVE: Final = 1 << 30
"""Bytes that a copy leaves free for the storage's running guests; a smaller copy leaves its own size."""
METADATA_DIVISOR: Final = 32
"""This fraction of the data is allowed for the metadata of images and file systems."""


def require_room_for_copy(storage: str, size: int, free: int) -> None:
    _require(storage, size + min(size, COPY_RESERVE), free)


def require_room_for_writes(driver_of: Callable[[str], Driver], writes: Mapping[str, int]) -> None:
    """``writes``: the bytes that will be written, by volume ID."""
    by_storage: dict[str, dict[str, int]] = {}
    for volid, size in writes.items():
        storage, name = parse_volume_id(volid)
        by_storage.setdefault(storage, {})[name] = size
    for storage, sizes in by_storage.items():
        driver = driver_of(storage)
        volumes = {driver.parse_name(name): size for name, size in sizes.items()}
        free = driver.room_for_writes(list(volumes))
        if free is not None and _with_metadata(sum(sizes.values())) > free:
            _require(storage, _with_metadata(sum(_growth(driver, *each) for each in volumes.items())), free)


def _growth(driver: Driver, volume: VolumeName, size: int) -> int:
    """A volume grows at most by its holes, unless it may share blocks with a snapshot or a copy."""
    if (
        not traits_of(driver.storage.kind).overwrites_in_place
        or (Feature.SNAPSHOT in driver.features(volume) and driver.list_snapshots(volume))
        or any(LOST_COPY.search(str(each["volid"])) for each in driver.list_volumes(volume.owner))
    ):
        return size
    info = driver.info(volume)
    return min(size, max(0, info.size - info.used))


def _with_metadata(size: int) -> int:
    return size + size // METADATA_DIVISOR


def _require(storage: str, needed: int, free: int) -> None:
    if needed > free:
        raise StorageError(
            f"not enough space on storage '{storage}': {-(-needed // MIB)} MiB are needed, {free // MIB} MiB"
            " are free"
        )
