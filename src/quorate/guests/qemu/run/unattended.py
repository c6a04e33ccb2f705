"""Decides whether HA applies a VM's pending changes: a running VM matters more than they do."""

from __future__ import annotations

from quorate.config.guest import GuestFile
from quorate.guests.core.start_probe import Survey
from quorate.guests.qemu.config.changes import SECTION
from quorate.guests.qemu.run.start_request import objection_to_pending
from quorate.node.host import Host


def can_apply_pending(host: Host, file: GuestFile) -> bool:
    """Return whether the pending changes add no blocker to a start on this node; warn if they do."""
    if SECTION in file and (objection := objection_to_pending(Survey(host), file.vmid or 0, file)):
        host.out.warning(objection)
        return False
    return True
