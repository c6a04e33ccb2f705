"""Connects the taps of a VM's NICs to their bridges. Everything raises GuestError."""

from __future__ import annotations

from collections.abc import Mapping

from quorate.firewall.port_protection import protect_port
from quorate.guests.core.errors import GuestError
from quorate.guests.qemu.config.drives import Nic, nics
from quorate.guests.qemu.hardware.nics import tap_name
from quorate.node.host import Host
from quorate.node.net.bridge_ports import BridgeError, Port, attach, check_port, set_rate


def check_taps(host: Host, vmid: int, conf: Mapping[str, str]) -> None:
    """Refuse NICs that could not be connected, before QEMU creates their taps."""
    checked_ports(host, vmid, conf)


def checked_ports(host: Host, vmid: int, conf: Mapping[str, str]) -> list[Port]:
    """Like `check_taps`; return the ports of the NICs that have a bridge."""
    ports = []
    for number, nic in nics(conf):
        try:
            if nic.bridge is not None:
                ports.append(Port.of(tap_name(vmid, number), nic.options))
                check_port(host, ports[-1])
        except BridgeError as err:
            raise GuestError(f"'net{number}': {err}") from err
    return ports


def connect_taps(host: Host, vmid: int, conf: Mapping[str, str]) -> None:
    """Connect all NICs of a VM whose QEMU has just started."""
    for number, nic in nics(conf):
        connect_tap(host, vmid, number, nic)


def connect_tap(host: Host, vmid: int, number: int, nic: Nic) -> None:
    """Connect a new tap. A rate limit that the kernel cannot enforce is a warning."""
    if nic.bridge is None:
        return
    try:
        port = Port.of(tap_name(vmid, number), nic.options)
        protect_port(host, port.name, nic.options, nic.mac)
        attach(host, port)
    except BridgeError as err:
        raise GuestError(f"'net{number}': {err}") from err
    try:
        if port.rate:
            set_rate(host, port.name, port.rate)
    except BridgeError as err:
        host.out.warning(f"'rate' of net{number} is not enforced: {err}")
