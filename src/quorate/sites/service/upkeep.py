"""A node's slow checks and cleanups: of its standbys, of recovery points, and after runs and rehearsals."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from typing import Final

from quorate.cfs.guest_records.identity import read_identity
from quorate.cfs.sites import store as records
from quorate.config.sites.ownership import Role
from quorate.config.sites.records import STANDBY_LOCK, Link
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.errors import GuestError
from quorate.guests.core.replicas.recent_losses import SHOWN_SECONDS
from quorate.guests.core.sites.runs import excluding_site_runs
from quorate.guests.core.start_check import Purpose
from quorate.guests.core.volumes.deletion import all_references
from quorate.guests.migration.vm.waiting import is_waiting
from quorate.guests.qemu.write_tracking.bitmaps import store_of
from quorate.guests.replication.container.tree_images import TreeImage, recorded_images
from quorate.guests.start.remote import check_on
from quorate.guests.workflows.registry import load_guest
from quorate.node.host import Host
from quorate.sites import messages
from quorate.sites.errors import FAILURES, one_line
from quorate.sites.kinds.table import KINDS
from quorate.sites.live import arrival
from quorate.sites.overview import Overview
from quorate.sites.remote.ending import end_abandoned
from quorate.sites.service.board import Board
from quorate.sites.standby import copy as copies, points, rehearsal
from quorate.sites.standby.copy import Copy
from quorate.sites.standby.point_records import read_points, recorded_links, usable_points, write_points
from quorate.sites.standby.privileges import has_id_map
from quorate.storage.replicas.survey import Survey
from quorate.storage.storages import Storages

OWNER_KEEPS_SECONDS: Final = 14 * 86_400
"""A site that owns a guest keeps its points this long, and for as long as the other site has no copy."""


def run_upkeep(host: Host, board: Board, *, checks_starts: bool) -> None:
    """Raises CfsError."""
    host.cfs.require_quorate()
    guests = {vmid: guest for vmid, guest in host.cfs.guests().items() if guest.node == host.node}
    links = records.read_links(host.cfs, guests)[0]
    standbys = {vmid: link for vmid, link in links.items() if link.is_parked}
    survey = Survey(host, Storages(host).driver)
    for vmid, link in standbys.items():
        with _between_runs(host, vmid, "check its standby") as is_free:
            if is_free:
                _check_standby(board, ConfigStore(host, vmid, guests[vmid].kind), survey, link)
    if checks_starts:
        results = check_on(
            host, host.node, (v for v, link in standbys.items() if link.has_copy), Purpose.RECOVERY
        )
        blockers = {
            standbys[vmid].id: messages.notes([each.text for each in result.blockers])
            for vmid, result in results.items()
        }
        board.post("standbys", {link: {"blockers": texts} for link, texts in blockers.items()})
    for link_id in recorded_links(host.cfs):
        with _logging(host, "delete old recovery points"):
            _expire_points(host, link_id, links)
    for image in recorded_images(host):
        with _between_runs(host, image.vmid, "delete an unneeded image of guest") as is_free:
            if is_free:
                _free_if_unneeded(host, image)
    with _logging(host, "end an abandoned migration"):
        end_abandoned(host)
    with _logging(host, "clean up after a rehearsal"):
        rehearsal.clean_up_if_idle(host)


def standby_entry(host: Host, link_id: str, copy: Copy) -> dict[str, object]:
    """Return the entry in `NodeStatus.standbys` for intact disks. Raises CfsError."""
    found, recent = usable_points(host.cfs, link_id), host.clock.now() - SHOWN_SECONDS
    times = [point.time for point in found]
    return {
        "state": copy.state,
        "time": copy.time,
        "problem": "",
        "was_running": copy.description.is_running,
        "points": len(times),
        "oldest_point": min(times, default=0),
        "rewound": max((each.time for each in found if each.rewind and each.taken > recent), default=0),
    }


def stop_tracking(host: Host, vmid: int, link: Link) -> None:
    """Delete the bitmaps, snapshots and staging copies of a guest that is no longer sent."""
    with excluding_site_runs(host, vmid):
        KINDS[load_guest(host, vmid).kind].stop_tracking(host, vmid, link.volumes().values())


def _check_standby(board: Board, config: ConfigStore, survey: Survey, link: Link) -> None:
    host = config.host
    if is_waiting(host, config.vmid):
        if (
            now := records.read_link(host.cfs, config.vmid, fresh=True)
        ) is None or now.ownership.role is not Role.STANDBY:
            return
        arrival.discard(host, config.vmid)
    link, copy = copies.recover(config, store_of(host, config.vmid), link)
    if copy is None:
        return
    site, values = records.site_of(host.cfs, link), config.read().current.values
    is_mapped = site is not None and site.target_bridge and any(key.startswith("net") for key in values)
    has_local_needs = is_mapped or copy.description.is_filtered or has_id_map(copy.description.dropped)
    if values.get("lock") != STANDBY_LOCK or has_local_needs:
        copies.adopt(config, link, copy)
    try:
        store = survey.store(config.vmid)
        changed = [volid for volid in copy.volumes.values() if not store.equals(volid, copy.state)]
        problem = f"'{changed[0]}' is missing, or another program has changed it" if changed else ""
    except FAILURES as err:
        problem = one_line(err)
    entry = standby_entry(host, link.id, copy) | ({"state": "", "problem": problem} if problem else {})
    board.post("standbys", {link.id: entry})


def _expire_points(host: Host, link_id: str, links: Mapping[int, Link]) -> None:
    if (found := read_points(host.cfs, link_id)) is None:
        return
    entry, identity = host.cfs.guests_fresh().get(found.vmid), read_identity(host.cfs, found.vmid)
    is_destroyed = entry is None or (identity is not None and identity.guest != found.guest)
    if is_destroyed or (entry is not None and entry.node != host.node):
        # A destroy has deleted the snapshots with their volumes, and the guest's node deletes the others
        if done := [
            each
            for each in found.points
            if points.is_reachable(host, each) and (is_destroyed or not each.is_complete)
        ]:
            points.free_duplicates(host, done)
            write_points(
                host.cfs, link_id, replace(found, points=tuple(p for p in found.points if p not in done))
            )
    elif (link := links.get(found.vmid)) is not None and link.is_active and link.is_sending:
        limit = host.clock.now() - OWNER_KEEPS_SECONDS
        if (
            any(each.taken < limit for each in found.points)
            and not Overview(host).guest(found.vmid).problems()
        ):
            with (
                excluding_site_runs(host, found.vmid),
                (guest := load_guest(host, found.vmid)).config.opened(),
            ):
                points.delete(guest, link_id, lambda point: point.taken < limit)


def _free_if_unneeded(host: Host, image: TreeImage) -> None:
    """Delete an image that no run, standby or recovery point of this node needs."""
    cfs, vmid = host.cfs, image.vmid
    guest, link = cfs.guests_fresh().get(vmid), records.read_link(cfs, vmid, fresh=True)
    if guest is not None and guest.node == host.node and link is not None:
        is_linked = image.volid in link.volumes().values() or not link.has_copy
        if is_linked and (link.is_sending or not link.is_active):
            return
    points = (
        point for name in recorded_links(cfs) if (found := read_points(cfs, name)) for point in found.points
    )
    if any(point.node == host.node and image.volid in point.copy.volumes.values() for point in points):
        return
    if not all_references(host, image.volid):
        if image.volid.partition(":")[0] in Storages(host).definitions():
            Storages(host).free(image.volid)
        image.forget()


@contextmanager
def _between_runs(host: Host, vmid: int, what: str) -> Iterator[bool]:
    """Yield False while a run has the guest, which then reports by itself."""
    is_free = False
    with _logging(host, f"{what} {vmid}"), ExitStack() as stack:
        with suppress(GuestError):
            stack.enter_context(excluding_site_runs(host, vmid, interrupts=False))
            is_free = True
        yield is_free


@contextmanager
def _logging(host: Host, what: str) -> Iterator[None]:
    try:
        yield
    except FAILURES as err:
        host.out.line(f"unable to {what}: {err}")
