"""Takes and deletes a standby's recovery points, between runs and by this site's clock alone.

Hold `excluding_site_runs`. Functions raise QuorateError.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from typing import Final

from quorate.backup.archives.retention import Retention
from quorate.cfs.guest_records.identity import ensure_identity
from quorate.config.sites.records import DEFAULT_KEEP, Site
from quorate.guests.core.guest import Guest
from quorate.guests.core.volumes.foreign_snapshots import stored_snapshots
from quorate.node.host import Host
from quorate.schema.properties import properties
from quorate.sites.standby.copy import Copy
from quorate.sites.standby.point_records import Point, Points, read_points, write_points
from quorate.storage.driver import Feature
from quorate.storage.location import File
from quorate.storage.names import VolumeMissingError
from quorate.storage.replicas.raw_file import open_raw
from quorate.storage.storages import Storages

SMALL_DISK: Final = 64 << 20
"""Such as a TPM's state: a copy of it is as cheap as a snapshot."""
COPIED_KEEP: Final = "keep-daily=2"
"""The default where each point is a full copy of a file."""
HOUR: Final = 3600
DAY: Final = 24 * HOUR
REWIND_SECONDS: Final = 14 * DAY
MAX_REWINDS: Final = 3
"""Points from before a rewind are kept this long, and so many: the other site decides when one is taken."""
_PROBE_SIZE: Final = 1 << 20


def take_if_due(guest: Guest, site: Site, link_id: str, copy: Copy) -> None:
    """Keep the disks' state before a run changes it, unless there is a recent point; then prune."""
    host = guest.config.host
    now = int(host.clock.now())
    delete(guest, link_id, lambda point: bool(point.rewind) and now - point.taken > REWIND_SECONDS)
    earlier = _regular(guest, link_id)
    if earlier and (earlier[-1].copy.state == copy.state or 0 <= now - earlier[-1].taken < HOUR):
        return
    if (retention := retention_for(Storages(host), site, copy)) is None:
        return
    is_hourly = not retention.rules or not {"last", "hourly"}.isdisjoint(dict(retention.rules))
    if earlier and not is_hourly and 0 <= now - earlier[-1].taken < DAY:
        return
    take(guest, link_id, copy)
    times = {str(each.taken): datetime.fromtimestamp(each.taken, UTC) for each in _regular(guest, link_id)}
    kept = retention.kept(times)
    delete(guest, link_id, lambda point: not point.rewind and str(point.taken) not in kept)


def take_before_rewind(guest: Guest, site: Site, link_id: str, copy: Copy, rewind: str) -> None:
    """Keep what may be the only copy of the guest's last writes, also where a point costs a whole disk."""
    earlier = [point for point in _read(guest, link_id).usable() if point.rewind]
    if any(point.rewind == rewind or point.copy.state == copy.state for point in earlier):
        return
    if site.keep and retention_for(Storages(guest.config.host), site, copy) is None:
        return
    take(guest, link_id, copy, rewind=rewind)
    surplus = {point.taken for point in earlier[::-1][MAX_REWINDS - 1 :]}
    delete(guest, link_id, lambda point: point.taken in surplus)


def take(guest: Guest, link_id: str, copy: Copy, *, held_until: int = 0, rewind: str = "") -> Point:
    """With ``held_until``, the point is deleted after that time, and does not count for the retention."""
    host, storages = guest.config.host, Storages(guest.config.host)
    delete(guest, link_id, lambda point: not point.is_complete)
    known, taken = _read(guest, link_id), int(host.clock.now())
    while any(point.taken == taken for point in known.points):
        taken += 1
    duplicates = {
        number: storages.volume_id(
            volid.partition(":")[0],
            guest.vmid,
            f"vm-{guest.vmid}-point-{taken}-{number}",
            storages.resolve(volid)[1].format,
        )
        for number, volid in copy.volumes.items()
        if Feature.SNAPSHOT not in storages.features(volid)
    }
    point = Point(
        taken=taken,
        copy=copy,
        node=host.node,
        duplicates=duplicates,
        is_temporary=bool(held_until),
        held_until=held_until,
        rewind=rewind,
    )
    write_points(host.cfs, link_id, replace(known, points=(*known.points, point)))
    for number, volid in copy.volumes.items():
        if number in duplicates:
            driver, volume = storages.resolve_active(volid)
            with storages.replica_guard.preserving(volid):
                driver.duplicate(volume, storages.resolve(duplicates[number])[1])
        else:
            storages.snapshot(volid, "create", point.snapshot)
    return change(guest, link_id, point, is_complete=True)


def change(guest: Guest, link_id: str, point: Point, **values: int | bool) -> Point:
    known, new = _read(guest, link_id), replace(point, **values)  # type: ignore[arg-type]
    points = tuple(new if each.taken == point.taken else each for each in known.points)
    write_points(guest.config.host.cfs, link_id, replace(known, points=points))
    return new


def delete(guest: Guest, link_id: str, is_unwanted: Callable[[Point], bool]) -> int:
    """Delete points that no rehearsal uses, also of a guest that runs; return their number."""
    host, count = guest.config.host, 0
    for point in _read(guest, link_id).points:
        if point.held_until > host.clock.now() or not (point.is_temporary or is_unwanted(point)):
            continue
        point = change(guest, link_id, point, is_complete=False)
        for number, volid in point.copy.volumes.items():
            if number not in point.duplicates and has_snapshot(host, volid, point.snapshot):
                guest.delete_volume_snapshot(volid, point.snapshot)
        if is_here := is_reachable(host, point):
            free_duplicates(host, [point])
        if is_here or not point.duplicates:  # else its own node finishes that
            known = _read(guest, link_id)
            rest = tuple(each for each in known.points if each.taken != point.taken)
            write_points(host.cfs, link_id, replace(known, points=rest))
        count += 1
    return count


def is_reachable(host: Host, point: Point) -> bool:
    """Return whether this node deletes the point's copies: its own, and a removed node's shared ones."""
    return point.node == host.node or point.node not in host.cfs.members().nodes


def free_duplicates(host: Host, points: Iterable[Point]) -> None:
    storages = Storages(host)
    for point in points:
        names = storages.definitions() if point.node == host.node else storages.names()
        for volid in point.duplicates.values():
            if volid.partition(":")[0] in names:
                storages.free(volid)


def has_snapshot(host: Host, volid: str, name: str) -> bool:
    storages = Storages(host)
    with suppress(VolumeMissingError):
        return volid.partition(":")[0] in storages.definitions() and name in stored_snapshots(storages, volid)
    return False


def needed_volumes(guest: Guest, link_id: str) -> set[str]:
    return {volid for point in _read(guest, link_id).points for volid in point.copy.volumes.values()}


def retention_for(storages: Storages, site: Site, copy: Copy) -> Retention | None:
    """Return None for no points, which is the default where each would take a disk's whole size."""
    keep = site.keep or DEFAULT_KEEP
    for number, volid in () if site.keep else copy.volumes.items():
        if Feature.SNAPSHOT in storages.features(volid) or copy.description.disks[number].size <= SMALL_DISK:
            continue
        if not isinstance(location := storages.location(volid), File):
            return None
        if not _has_reflinks(location):
            keep = COPIED_KEEP
    counts = {key: int(value) for key, value in properties(keep, "").items()}
    return Retention.from_options({"prune-backups": counts}) if any(counts.values()) else None


def _has_reflinks(location: File) -> bool:
    with (
        suppress(OSError),
        open_raw(location.path) as image,
        open_raw(location.path.parent, os.O_RDWR | os.O_TMPFILE) as probe,
    ):
        probe.clone_from(image, _PROBE_SIZE)
        return True
    return False


def _regular(guest: Guest, link_id: str) -> list[Point]:
    return [point for point in _read(guest, link_id).usable() if not point.rewind]


def _read(guest: Guest, link_id: str) -> Points:
    cfs = guest.config.host.cfs
    return read_points(cfs, link_id) or Points(guest.vmid, ensure_identity(cfs, guest.vmid).guest)
