"""Which VMs have a process on which node, whoever owns their configuration.

Each node tells the others. So a VM whose configuration was moved by hand while it ran is not started a second
time: only a lock on a shared disk would stand against it.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterable
from typing import Final

from quorate.base.settings import Settings
from quorate.cfs.client import CfsError
from quorate.guests import recovery_notes
from quorate.guests.power import GuestError
from quorate.guests.qemu.runtime import RuntimeFiles, running_machines
from quorate.node.host import Host

KEY: Final = "running-vms"
REPORT_SECONDS: Final = 15.0
"""A process that was killed is still reported until the next round of the status daemon."""
POLL_SECONDS: Final = 0.5


def to_value(running: Iterable[int]) -> bytes:
    """What a node tells under `KEY`."""
    return json.dumps([*running]).encode() + b"\0"


def active_vms(settings: Settings) -> list[int]:
    """List the VMs to report. A migration's paused copy is left out: it cannot run without the config."""
    return [
        vmid for vmid, _ in running_machines(settings) if not RuntimeFiles(settings, vmid).standby.exists()
    ]


def tell(host: Host) -> None:
    """Tell it now. What does not get through, the status daemon tells in its next round."""
    with contextlib.suppress(CfsError):
        host.cfs.status_set(KEY, to_value(active_vms(host.settings)))


def node_running(host: Host, vmid: int) -> str | None:
    """Another node that can be reached and runs the VM. Raises CfsError."""
    return next(iter(_reporting_nodes(host, vmid)), None)


def require_stopped_elsewhere(host: Host, vmid: int) -> None:
    """Raises GuestError if the VM runs on another node."""
    try:
        nodes = _wait_for_reports(host, vmid)
    except CfsError as err:
        raise GuestError(str(err)) from err
    if nodes:
        raise GuestError(
            f"VM {vmid} still runs on node '{nodes[0]}', although its configuration is on this one. Shut down"
            f" the guest, or stop it on '{nodes[0]}' with: qm stop {vmid} --migratedfrom {host.node}"
        )


def _wait_for_reports(host: Host, vmid: int) -> list[str]:
    """Return the nodes that still report the VM after the status daemon's next round.

    A fenced node that has rebooted is a member again before its status daemon replaces the old report.
    Its report counts only if that daemon is seen to work.
    """
    nodes = _reporting_nodes(host, vmid)
    if not nodes:
        return []
    host.out.line(f"node '{nodes[0]}' reports that VM {vmid} runs there: waiting for its next report")
    fenced = {
        node: _usage_samples(host, node) for node in nodes if recovery_notes.read_note(host.cfs, vmid, node)
    }
    end = host.clock.monotonic() + REPORT_SECONDS
    while nodes and host.clock.monotonic() < end:
        host.clock.sleep(POLL_SECONDS)
        nodes = _reporting_nodes(host, vmid)
    silent = [node for node in nodes if node in fenced and _usage_samples(host, node) <= fenced[node]]
    for node in silent:
        host.out.line(f"ignoring the report of node '{node}': it dates from before the node was fenced")
    return [node for node in nodes if node not in silent]


def _reporting_nodes(host: Host, vmid: int) -> list[str]:
    members = host.cfs.members().nodes
    return [
        node
        for node, value in sorted(host.cfs.status_of_all(KEY).items())
        if node != host.node and node in members and members[node].online and vmid in _numbers(value)
    ]


def _usage_samples(host: Host, node: str) -> set[tuple[str, ...]]:
    """Return the node's latest usage data, which carries a timestamp."""
    dump = host.cfs.rrd_dump()
    return {tuple(dump[key]) for key in (f"pve-node-9.0/{node}", f"pve2-node/{node}") if key in dump}


def _numbers(value: bytes) -> list[object]:
    """Nothing for what another version tells."""
    try:
        found = json.loads(value.rstrip(b"\0"))
    except ValueError:
        return []
    return found if isinstance(found, list) else []
