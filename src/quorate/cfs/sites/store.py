"""Reads and changes the records of sites and of their guests. Everything raises CfsError."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from typing import Final

from quorate.cfs.client import Cfs
from quorate.cfs.errors import CfsError
from quorate.cfs.guest_records.table import SITE_LINKS
from quorate.cfs.records import ClusterRecord, DamagedRecordError
from quorate.config.sites.records import Link, Site, dump_record, parse_link, parse_site

DIRECTORY: Final = "sites"
SERIAL: Final = f"{DIRECTORY}/serial"
"""Changes with every record, so that a daemon has only one file to watch."""
_PEERS: Final = f"{DIRECTORY}/peers"


def read_sites(cfs: Cfs) -> dict[str, Site]:
    """Return the sites by name."""
    found = {}
    for path in sorted(cfs.root.glob(f"{_PEERS}/*.json")):
        try:
            site = _site_record(cfs, path.stem).read(parse_site)
        except DamagedRecordError as err:
            raise CfsError(f"'{path}' is damaged ({err}): delete it, and pair the sites again") from err
        if site is not None:
            found[path.stem] = site
    return found


def site_of(cfs: Cfs, link: Link) -> Site | None:
    """Return None if the site was removed."""
    return next((site for site in read_sites(cfs).values() if site.id == link.site), None)


def sites_lock(cfs: Cfs) -> AbstractContextManager[object]:
    return cfs.lock("sites")


def write_site(cfs: Cfs, name: str, site: Site | None) -> None:
    """Hold `sites_lock`. None removes the site."""
    record = _site_record(cfs, name)
    record.remove() if site is None else record.write(dump_record(site))
    note_change(cfs)


def read_link(cfs: Cfs, vmid: int, *, fresh: bool = False) -> Link | None:
    path = SITE_LINKS.at(vmid)
    try:
        return ClusterRecord(cfs, path, fresh=fresh).read_shared(parse_link)
    except DamagedRecordError as err:
        raise DamagedRecordError(
            f"'/etc/pve/{path}' is damaged ({err}), so it is unknown which site owns guest {vmid}: if it does"
            " not run at the other site, delete the file"
        ) from err


def read_links(cfs: Cfs, vmids: Iterable[int] | None = None) -> tuple[dict[int, Link], dict[int, str]]:
    """Return the links of existing guests by VMID, and the errors of those that are damaged."""
    links, damaged, wanted = {}, {}, {*(cfs.guests() if vmids is None else vmids)}
    for vmid in sorted(linked_ids(cfs) & wanted):
        try:
            if (link := read_link(cfs, vmid)) is not None:
                links[vmid] = link
        except DamagedRecordError as err:
            damaged[vmid] = str(err)
    return links, damaged


def linked_ids(cfs: Cfs) -> set[int]:
    try:
        stems = [name.rpartition(".")[0] for name in os.listdir(cfs.root / SITE_LINKS.directory)]  # noqa: PTH208
    except FileNotFoundError:
        return set()
    except OSError as err:
        raise CfsError(f"unable to list '/etc/pve/{SITE_LINKS.directory}' - {err.strerror}") from err
    return {int(stem) for stem in stems if stem.isdecimal()}


def link_lock(cfs: Cfs, vmid: int) -> AbstractContextManager[object]:
    return cfs.lock(f"site-link-{vmid}", waiting=lambda _: None)


def change_link(cfs: Cfs, vmid: int, link_id: str, change: Callable[[Link], Link]) -> Link:
    """Change a link under its lock, and return the result. ``change`` may raise to refuse."""
    with link_lock(cfs, vmid):
        if (old := read_link(cfs, vmid, fresh=True)) is None or old.id != link_id:
            raise CfsError(f"guest {vmid} is no longer linked to that site")
        if (new := change(old)) != old:
            write_link(cfs, vmid, new)
        return new


def write_link(cfs: Cfs, vmid: int, link: Link | None) -> None:
    """Hold `link_lock`. None removes the link."""
    record = SITE_LINKS.record(cfs, vmid)
    if link is None:
        record.remove()
    else:
        cfs.make_directory(DIRECTORY)
        record.write(dump_record(link))
    note_change(cfs)


def read_serial(cfs: Cfs) -> tuple[int, int] | None:
    """Return a value that changes with every record. It is cheap to poll: the kernel caches a ``stat``."""
    try:
        status = os.stat(f"{cfs.root}/{SERIAL}")  # noqa: PTH116 - a Path costs more than the call
    except FileNotFoundError:
        return None
    except OSError as err:
        raise CfsError(f"unable to read '/etc/pve/{SERIAL}' - {err.strerror}") from err
    return status.st_ino, status.st_mtime_ns  # each change replaces the file


def note_change(cfs: Cfs) -> None:
    cfs.write(SERIAL, f"{os.urandom(8).hex()}\n".encode())


def _site_record(cfs: Cfs, name: str) -> ClusterRecord:
    return ClusterRecord(cfs, f"{_PEERS}/{name}.json")
