"""Publishes a VM's new state at once; the status daemon's next round would be up to 10 s away."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping

from quorate.cfs.client import CfsError
from quorate.guests.core.config.sizing import virtual_machine
from quorate.guests.core.usage import GuestUse, guest_value
from quorate.node.host import Host


def announce(host: Host, vmid: int, conf: Mapping[str, str], state: str | None) -> None:
    """Publish the QMP run ``state``; None means stopped. After a failure, the next round publishes it."""
    old = not (host.settings.rrd_dir / "pve-vm-9.0").is_dir()
    found = virtual_machine(vmid, "".join(f"{key}: {value}\n" for key, value in conf.items()))
    use = GuestUse(status=state, uptime=0) if state is not None else None
    value = guest_value(found, use, int(host.clock.now()), processors=os.cpu_count(), old=old)
    with contextlib.suppress(CfsError):
        host.cfs.status_set(f"rrd/{'pve2.3-vm' if old else 'pve-vm-9.0'}/{vmid}", value)
