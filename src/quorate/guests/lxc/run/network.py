"""Creates, connects and removes the veth pairs of a container. All functions raise GuestError."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from quorate.base.process.commands import CommandError
from quorate.firewall.port_protection import protect_port
from quorate.guests.core.errors import GuestError
from quorate.guests.lxc.config.options import Nic
from quorate.guests.lxc.run import paths
from quorate.node.host import Host
from quorate.node.net.bridge_ports import BridgeError, Port, attach, bridge_mtu, check_port, detach, set_rate

DEFAULT_MTU: Final = 1500
MAX_NAME: Final = 15
"""Of an interface."""


def check_nic(host: Host, vmid: int, nic: Nic) -> int:
    """Refuse a NIC that could not be connected on this node; return its MTU."""
    name = paths.veth(vmid, nic.index)
    with _failing(nic):
        if len(name) > MAX_NAME:
            raise BridgeError(f"the name '{name}' is too long for the kernel: use net0 to net9")
        if nic.bridge is None:
            return nic.mtu or DEFAULT_MTU
        check_port(host, Port.of(name, nic.options))
        limit = bridge_mtu(host, nic.bridge)
        if (nic.mtu or 0) > limit:
            raise BridgeError(f"its MTU {nic.mtu} is larger than that of bridge '{nic.bridge}' ({limit})")
        return nic.mtu or limit


def create_veth(host: Host, vmid: int, nic: Nic) -> str:
    """Create and connect a pair; return the name of the end that is to be moved into the container."""
    mtu, peer = str(check_nic(host, vmid, nic)), paths.veth_peer(vmid, nic.index)
    argv = ["ip", "link", "add", "name", paths.veth(vmid, nic.index), "mtu", mtu, "type", "veth"]
    with _failing(nic):
        host.run([*argv, "peer", "name", peer, "mtu", mtu, *(["address", nic.hwaddr] if nic.hwaddr else [])])
    connect(host, vmid, nic)
    if nic.options.get("rate"):
        limit_rate(host, vmid, nic)
    return peer


def connect(host: Host, vmid: int, nic: Nic) -> None:
    """Put the node's end on its bridge, behind its firewall rules.

    Without a bridge it stays down, since it would lead to the node's own network stack.
    """
    name = paths.veth(vmid, nic.index)
    with _failing(nic):
        if _is_connected(host, name):
            detach(host, name)
        protect(host, vmid, nic)
        if nic.bridge is not None and not nic.link_down:
            attach(host, Port.of(name, nic.options))


def protect(host: Host, vmid: int, nic: Nic) -> None:
    """Load the firewall rules for the NIC's present options."""
    with _failing(nic):
        protect_port(host, paths.veth(vmid, nic.index), nic.options, nic.hwaddr)


def limit_rate(host: Host, vmid: int, nic: Nic) -> None:
    """Apply ``rate``. A limit that the kernel cannot enforce is a warning."""
    name = paths.veth(vmid, nic.index)
    try:
        set_rate(host, name, Port.of(name, {"bridge": "", **nic.options}).rate)
    except BridgeError as err:
        host.out.warning(f"'rate' of {nic.key} is not enforced: {err}")


def delete_veth(host: Host, name: str) -> None:
    """Delete a pair by the name of the node's end, if it exists."""
    device = host.settings.at(f"/sys/class/net/{name}")
    result = host.run(["ip", "link", "delete", "dev", name], check=False)
    if result.status != 0 and device.exists():  # else it went with the container's namespace
        raise GuestError(f"unable to delete the interface '{name}': {result.stderr.strip()}")


def delete_veths(host: Host, vmid: int) -> None:
    """Delete all of a container's pairs, and stop the DHCP clients that the node runs for it."""
    stop_dhcp(host, vmid, "*")
    for device in host.settings.at("/sys/class/net").glob(f"veth{vmid}i*"):
        if re.fullmatch(r"veth\d+i\d+", device.name):
            delete_veth(host, device.name)


def stop_dhcp(host: Host, vmid: int, interface: str) -> None:
    """Stop the DHCP client of a ``host-managed`` NIC; ``*`` for all."""
    pattern = f"pve-container-dhcp-{vmid}-{interface}.service"
    if units := [unit.name for unit in host.settings.at("/run/systemd/transient").glob(pattern)]:
        host.run(["systemctl", "stop", *units], check=False)


def _is_connected(host: Host, name: str) -> bool:
    return host.settings.at(f"/sys/class/net/{name}/master").exists()


@contextmanager
def _failing(nic: Nic) -> Iterator[None]:
    try:
        yield
    except (BridgeError, CommandError) as err:
        raise GuestError(f"{nic.key}: {err}") from err
