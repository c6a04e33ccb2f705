"""The guests' bridge ports on this node.

The NIC that a guest runs with may differ from its config, and a migration's target has no config yet. So each
port is recorded when it is connected, also while the firewall is disabled.
"""

from __future__ import annotations

import json
import os
from contextlib import suppress
from typing import Final

from quorate.config.guest import GuestFile, path_of
from quorate.config.lines import decode
from quorate.firewall.compiler.guest_port import PORT_NAME, GuestPort
from quorate.node.host import Host

RECORDS: Final = "/run/pve-firewall/ports"
RECORD_VERSION: Final = 1
GRACE_SECONDS: Final = 120.0
"""How long a record counts without its device, which may be created after `protect_port`."""


def running_ports(host: Host) -> list[GuestPort]:
    """List the ports that exist or are about to. Raises CfsError."""
    devices = set(filter(PORT_NAME.fullmatch, _names(host, "/sys/class/net")))
    recorded = set(filter(PORT_NAME.fullmatch, _names(host, RECORDS)))
    ports = []
    for name in sorted(devices | recorded):
        port = _read_record(host, name, exists=name in devices) if name in recorded else None
        if port is None and name in devices:  # connected by a release without a firewall
            port = configured_port(host, name)
        if port is not None:
            ports.append(port)
    return ports


def configured_port(host: Host, name: str) -> GuestPort | None:
    """Describe a port from the config of a guest on this node. Raises CfsError."""
    unset = GuestPort(name)
    try:
        text = decode(host.cfs.read(path_of(host.node, unset.kind, unset.vmid)))
    except FileNotFoundError:
        return None
    value = GuestFile(text).current.values.get(unset.nic)
    return None if value is None else GuestPort.parse(name, value)


def _read_record(host: Host, name: str, *, exists: bool) -> GuestPort | None:
    path = host.settings.at(RECORDS) / name
    with suppress(OSError, ValueError, KeyError):
        record = json.loads(path.read_bytes())
        if exists or host.clock.monotonic() - record["time"] < GRACE_SECONDS:
            return GuestPort(
                name, record["firewall"], record["mac"], record["bridge"], tuple(record["addresses"])
            )
    return None


def _names(host: Host, directory: str) -> list[str]:
    try:
        return os.listdir(host.settings.at(directory))  # noqa: PTH208 (polled; a Path for each name is slow)
    except FileNotFoundError:
        return []
