"""Reads the ``lock`` in the configs of guests on any node."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from quorate.cfs.client import Cfs
from quorate.config.guest import GuestFile, path_of
from quorate.config.lines import decode


def guests_locked_by(cfs: Cfs, lock: str, vmids: Iterable[int]) -> set[int]:
    """Return those of the guests that have this lock. Raises CfsError."""
    guests, locked = cfs.guests_fresh(), set()
    for vmid in guests.keys() & vmids:
        with suppress(FileNotFoundError):  # it has just moved
            content = cfs.read(path_of(guests[vmid].node, guests[vmid].kind, vmid))
            if GuestFile(decode(content), vmid).current.values.get("lock") == lock:
                locked.add(vmid)
    return locked
