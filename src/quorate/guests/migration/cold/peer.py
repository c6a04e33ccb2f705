"""Tells nodes of Proxmox VE from quorate's, and what the former would misread."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from quorate.cfs.client import CfsError
from quorate.cfs.state import VERSION_KEY
from quorate.config.guest import LOST_SNAPSHOT, GuestFile
from quorate.guests.migration.addresses import run_on, target_address
from quorate.guests.migration.protocol import MigrationError
from quorate.guests.qemu.hardware import layout
from quorate.guests.qemu.hardware.machine_type import created_by_release
from quorate.node.host import Host

_PROBE: Final = 'if p=$(command -v qm); then head -n 1 "$p" | head -c 80; fi'
"""Proxmox VE's commands are Perl scripts."""


def runs_proxmox(host: Host, node: str) -> bool:
    """Return whether a member runs Proxmox VE. Raises MigrationError if it cannot be asked."""
    with suppress(CfsError, LookupError, ValueError, TypeError):
        published = host.cfs.status_of_all(VERSION_KEY)
        own, other = (json.loads(published[name].rstrip(b"\0"))["repoid"] for name in (host.node, node))
        if own == other:  # the usual case needs no connection
            return False
    address = target_address(host, node, None)
    try:
        lines = run_on(host, node, address, [_PROBE]).splitlines()
    except MigrationError as err:
        raise MigrationError(
            f"Can't connect to destination address ({address}) using public key authentication: {err}"
        ) from err
    return any(line.startswith("#!") and "perl" in line for line in lines)


def misread(file: GuestFile, kind: str) -> Iterator[str]:
    """List what Proxmox VE would misread in a guest's config, each with its remedy. Pure."""
    vmid, tool = file.vmid, "qm" if kind == "qemu" else "pct"
    conf = file.current.values
    if kind == "qemu" and (layout.KEY in conf or created_by_release(conf)):
        yield (
            "Proxmox VE knows only the standard layout, and no option for it: prepare the guest for that"
            f" layout if it has the legacy one, then run 'qm set {vmid} --delete layout,meta'"
        )
    if "vmstate" in conf:
        yield "it is hibernated, and Proxmox VE's QEMU may not load that: start it, and shut it down"
    for name in file:
        values = file[name].values
        if values.get("snapstate") == LOST_SNAPSHOT:
            yield f"snapshot '{name}' was lost in a failover: '{tool} delsnapshot {vmid} {name} --force 1'"
        elif kind == "qemu" and (layout.KEY in values or created_by_release(values)):
            yield f"section [{name}] has a layout that Proxmox VE does not know: delete or revert it"
