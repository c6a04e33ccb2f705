"""Reads a recovery point: into the standby's own disks, or into new ones. Functions raise QuorateError."""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import replace
from typing import Final

from quorate.base.throttle import ProgressTimer
from quorate.base.units import render_bytes
from quorate.cfs.sites import store as records
from quorate.cfs.sites.flushing import flush
from quorate.config.sites.records import Link
from quorate.guests.core.config.reader import ConfigReader
from quorate.guests.core.guest import Guest
from quorate.guests.core.replicas.lost_writes import keep_lost_writes
from quorate.guests.qemu.write_tracking.bitmaps import store_of
from quorate.node.host import Host
from quorate.sites.errors import SiteError
from quorate.sites.kinds.table import KINDS
from quorate.sites.standby import copy as copies, points
from quorate.sites.standby.point_records import Point, usable_points
from quorate.sites.standby.privileges import check_privileged
from quorate.storage.driver import Feature
from quorate.storage.location import File, block_node
from quorate.storage.names import StorageError
from quorate.storage.replicas import clusters
from quorate.storage.replicas.clusters import ZEROS
from quorate.storage.replicas.local import BATCH, NbdImage
from quorate.storage.room import require_room_for_copy
from quorate.storage.storages import Storages
from quorate.storage.transfer.copier import Copier
from quorate.storage.transfer.qemu_nbd import served

SLICE_SECONDS: Final = 1.0
"""For which a copy from inside a qcow2 image keeps the runs from committing."""
PAUSE_SECONDS: Final = 0.2


def find_point(host: Host, vmid: int, link: Link, time: int) -> Point:
    """Return the newest point that is not later than ``time``."""
    found = usable_points(host.cfs, link.id)
    if earlier := [point for point in found if point.time <= time]:
        return earlier[-1]
    raise SiteError(f"guest {vmid} has no recovery point that old: see 'pvesr site status {vmid}'")


def check_consent(host: Host, vmid: int, link: Link, time: int | None) -> None:
    """Refuse to boot a privileged standby, or its point of ``time``, once the consent is withdrawn."""
    guest = host.cfs.guests_fresh()[vmid]
    conf = ConfigReader(host, vmid, guest.kind).read(guest.node).current.values
    options = conf if time is None else find_point(host, vmid, link, time).copy.description.options
    if KINDS[guest.kind].is_privileged(options):
        check_privileged(records.site_of(host.cfs, link), link, conf)


def return_to_point(guest: Guest, link: Link) -> Link:
    """Give the disks and the config the point ``link.point``, after keeping their present state.

    Repeatable. Hold `excluding_site_runs`.
    """
    host, storages = guest.config.host, Storages(guest.config.host)
    point = next((each for each in usable_points(host.cfs, link.id) if each.taken == link.point), None)
    if point is None:
        raise SiteError("the recovery point has been deleted: choose another")
    for number, volid in point.copy.volumes.items():
        if number in point.duplicates:
            storages.info(point.duplicates[number])
        elif not points.has_snapshot(host, volid, point.snapshot):
            raise SiteError(f"'{volid}' has lost the snapshot '{point.snapshot}': choose another point")
    if not link.is_torn:
        _keep_present(guest, link)
        link = records.change_link(host.cfs, guest.vmid, link.id, lambda old: replace(old, is_torn=True))
        flush(host.cfs)
    copies.write_copy(guest.config, link, None)
    for number, volid in point.copy.volumes.items():
        if number in point.duplicates:
            Copier(storages).copy(point.duplicates[number], volid)
        else:
            storages.snapshot(volid, "restore", point.snapshot)
    return copies.adopt(guest.config, link, point.copy)


def clone_disk(host: Host, owner: int, point: Point, number: str, vmid: int) -> str:
    """Return a new volume of guest ``vmid`` with a disk of the point. The runs of ``owner`` continue."""
    storages, volid = Storages(host), point.copy.volumes[number]
    storage, size = volid.partition(":")[0], point.copy.description.disks[number].size
    if number in point.duplicates:
        driver, volume = storages.resolve_active(point.duplicates[number])
        driver.duplicate(volume, name := driver.next_free_name(vmid, volume.format))
        return driver.volid(name)
    if Feature.LINKED_CLONE in storages.features(volid, point.snapshot):
        return storages.clone(volid, vmid, point.snapshot)
    driver, volume = storages.resolve_active(volid)
    if Feature.TEMPORARY_CLONE in driver.features(volume, point.snapshot):
        return driver.volid(driver.clone(volume, vmid, point.snapshot))
    if (free := driver.room_for_writes([volume])) is not None:  # or the standby's runs would fail
        require_room_for_copy(storage, min(size, driver.info(volume).used), free)
    is_inside = Feature.SNAPSHOT_BY_QEMU in storages.features(volid)
    new = storages.allocate(
        storage, vmid, size if is_inside else storages.info(volid).size, format="raw", thin=True
    )
    try:
        if is_inside:
            _copy_in_slices(host, owner, volid, point.snapshot, vmid, new)
        else:
            Copier(storages).copy(volid, new, snapshot=point.snapshot, target_is_zero=True)
    except BaseException:
        with suppress(StorageError):
            storages.free(new)
        raise
    return new


def _keep_present(guest: Guest, link: Link) -> None:
    host, store = guest.config.host, store_of(guest.config.host, guest.vmid)
    if (present := copies.read_copy(guest.config, link)) is not None:
        if all(point.copy.state != present.state for point in usable_points(host.cfs, link.id)):
            points.take(guest, link.id, present)
        return
    with store.locked() as record:  # a deposed site, whose last writes no other has
        for volid in link.volumes().values():
            if (entry := record.volumes.get(volid)) is not None and entry.written and store.exists(volid):
                name = keep_lost_writes(host, volid, int(host.clock.now()))
                store.update({volid: replace(entry, written=False)})
                host.out.line(f"keeping the present content of '{volid}' in '{name}'")


def _copy_in_slices(host: Host, owner: int, volid: str, snapshot: str, vmid: int, new: str) -> None:
    """A snapshot inside an image can be read only while nothing writes to the image."""
    location, store = Storages(host).location(volid), store_of(host, owner)
    assert isinstance(location, File)
    image = f"json:{json.dumps({'file': block_node(location) | {'locking': 'off'}})}"
    options, timer = ["--read-only", f"--load-snapshot=snapshot.name={snapshot}"], ProgressTimer()
    rest: list[clusters.Ranges] | None = None
    with store_of(host, vmid).volumes.open(new, writable=True) as target:
        while rest is None or rest:
            with store.locked(), served(image, "qcow2", f"'{volid}'", options) as client:
                source = NbdImage(client, lambda: clusters.whole(client.size), is_thin=False)
                rest = [*clusters.batches(source.data(), BATCH)][::-1] if rest is None else rest
                deadline = host.clock.monotonic() + SLICE_SECONDS
                while rest and host.clock.monotonic() < deadline:
                    batch = rest.pop()
                    for offset, cluster in zip(clusters.offsets(batch), source.read(batch), strict=True):
                        if cluster != ZEROS:
                            target.write(offset, cluster)
            if timer.is_due():
                host.out.line(f"copying '{volid}': {render_bytes(len(rest) * BATCH)} to go")
            host.clock.sleep(PAUSE_SECONDS * bool(rest))
