"""Finds the guests that another site names by their links, without reading every record for each request."""

from __future__ import annotations

from collections.abc import Collection

from quorate.cfs.client import Cfs
from quorate.cfs.sites import store
from quorate.config.sites.records import Link, Site


def find_links(
    cfs: Cfs, site: Site, wanted: Collection[str], hints: dict[str, int]
) -> tuple[dict[str, tuple[int, Link]], bool]:
    """Return the VMID and record by ``wanted`` link, and whether the others certainly do not exist.

    ``hints``: the VMID by link, which may be outdated, and is updated. Raises CfsError.
    """

    def select(links: dict[int, Link]) -> dict[str, tuple[int, Link]]:
        own = ((vmid, link) for vmid, link in links.items() if link.site == site.id and link.id in wanted)
        return {link.id: (vmid, link) for vmid, link in own}

    expected = {hints[each] for each in wanted if each in hints} & cfs.guests().keys()
    if len(found := select(store.read_links(cfs, expected)[0])) == len(wanted):
        return found, True
    links, damaged = store.read_links(cfs)
    hints.update({link.id: vmid for vmid, link in links.items()})
    return select(links), not damaged
