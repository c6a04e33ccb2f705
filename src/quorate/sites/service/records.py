"""The sites, links and guests, for a process that polls them. Methods raise CfsError."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from quorate.cfs.client import Cfs
from quorate.cfs.listings import Guest
from quorate.cfs.sites import store
from quorate.config.sites.records import Link, Site

GUESTS_SECONDS: Final = 5.0
"""Between reads of the list of guests: a migration changes no record."""
RELOAD_SECONDS: Final = 30.0
"""For a record that was edited by hand, or whose writer died before it changed the serial."""


class Records:
    """It may lag, so nothing that the other site is told comes from here."""

    def __init__(self, cfs: Cfs) -> None:
        self._cfs = cfs
        self.sites: Mapping[str, Site] = {}
        self.links: Mapping[int, Link] = {}
        self.guests: Mapping[int, Guest] = {}
        self._serial: object = None
        self._next_guests = self._next_reload = 0.0

    def expire(self) -> None:
        self._next_reload = 0.0

    def refresh(self, now: float) -> bool:
        """Return whether they were read again. ``now``: monotonic."""
        cfs = self._cfs
        is_due = (serial := store.read_serial(cfs)) != self._serial or now >= self._next_reload
        if not is_due and now < self._next_guests:
            return False
        guests, self._next_guests = cfs.guests(), now + GUESTS_SECONDS
        if not is_due and guests == self.guests:
            return False
        self.sites, self.links = store.read_sites(cfs), store.read_links(cfs, guests)[0]
        self.guests, self._serial, self._next_reload = guests, serial, now + RELOAD_SECONDS
        return True

    def links_on(self, node: str) -> dict[int, Link]:
        return {vmid: link for vmid, link in self.links.items() if self.guests[vmid].node == node}
