"""Keeps the guests' records in step with what older versions and other tools have done on this node."""

from __future__ import annotations

from typing import Final

from quorate.cfs.guest_records.identity import ensure_identity, read_identity, verify_guest
from quorate.config.availability.fence import POWERED_OFF_DIR
from quorate.guests.core.volumes.loose_search import search_loose
from quorate.node.host import Host

SECONDS: Final = 25.0
"""The next call continues from there. A caller that is killed under a lock would block that VMID."""


def update_records(host: Host) -> None:
    """Give the node's guests identities, as after an upgrade, and record loose volumes. Raises CfsError."""
    cfs, deadline = host.cfs, host.clock.monotonic() + SECONDS
    if not cfs.quorate():
        return
    # Without HA, nothing else withdraws a 'confirm-off', which would excuse this node's next absence too
    if cfs.exists(confirmation := f"{POWERED_OFF_DIR}/{host.node}"):
        cfs.remove(confirmation)
    for vmid, guest in cfs.guests_fresh().items():
        if guest.node == host.node and host.clock.monotonic() < deadline and not read_identity(cfs, vmid):
            ensure_identity(cfs, vmid)
            verify_guest(cfs, vmid, guest, int(host.clock.now()), is_same=True)
    search_loose(host, deadline=deadline)
