"""Notes that a guest was set back to a replica or a backup, so its standby may have the only newer data.

The next run passes the note on, and the other site keeps a recovery point before it follows. There is no
lock, which a dead node could hold up. Functions raise CfsError.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager

from quorate.cfs.client import Cfs
from quorate.cfs.guest_records.table import SITE_LINKS, SITE_REWINDS


def note_rewind(cfs: Cfs, vmid: int) -> bool:
    """Call before the older data can be sent. Return whether this call has written a note."""
    if not cfs.exists(SITE_LINKS.at(vmid)) or read_rewind(cfs, vmid):
        return False
    SITE_REWINDS.record(cfs, vmid).write(os.urandom(16).hex().encode())
    return True


@contextmanager
def rewinding(cfs: Cfs, vmid: int, read_disks: Callable[[], object]) -> Iterator[None]:
    """Note a rewind, and take that back if the block fails before it has replaced a disk."""

    def withdraw(disks: object) -> None:
        if read_disks() == disks:
            forget_rewind(cfs, vmid)

    with ExitStack() as undo:
        if cfs.exists(SITE_LINKS.at(vmid)):
            disks = read_disks()
            if note_rewind(cfs, vmid):
                undo.callback(withdraw, disks)
        yield
        undo.pop_all()


def read_rewind(cfs: Cfs, vmid: int) -> str:
    """Return the note's ID, by which the other site recognizes a repeated run; empty if there is none."""
    content = cfs.read_fresh(SITE_REWINDS.at(vmid))
    return "" if content is None else content.hex().ljust(32, "0")[:32]


def forget_rewind(cfs: Cfs, vmid: int) -> None:
    cfs.remove(SITE_REWINDS.at(vmid))
