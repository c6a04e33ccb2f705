"""Adds, changes and removes the NICs of a running container. Raises GuestError or CommandError."""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import ip_address, ip_interface
from typing import Final

from quorate.guests.core.errors import GuestError
from quorate.guests.lxc.config.lxc_config import static_addresses
from quorate.guests.lxc.config.options import Nic
from quorate.guests.lxc.run import network, paths
from quorate.guests.lxc.run.runtime import Init, RunFiles
from quorate.node.host import Host

RECREATED_BY: Final = ("hwaddr", "mtu", "host-managed")
RECONNECTED_BY: Final = ("bridge", "tag", "trunks", "firewall", "link_down")
ADDRESS_KEYS: Final = ("ip", "gw", "ip6", "gw6")


class LiveNetwork:
    """The network namespace of a running container. Only the node's own programs run in it."""

    def __init__(self, host: Host, vmid: int, init: Init) -> None:
        self._host, self._vmid, self._init = host, vmid, init

    def check(self, nic: Nic) -> None:
        """Refuse a NIC that could not be connected, before anything changes."""
        network.check_nic(self._host, self._vmid, nic)

    def change(self, old: Nic | None, new: Nic | None) -> None:
        """Go from one state of a NIC to another; None: it does not exist."""
        if old is None or new is None or old.name != new.name or _differs(old, new, RECREATED_BY):
            self.recreate(old, new)
            return
        if _differs(old, new, RECONNECTED_BY):
            network.connect(self._host, self._vmid, new)
        elif _differs(old, new, ADDRESS_KEYS):
            network.protect(self._host, self._vmid, new)
        if _differs(old, new, ["rate"]):
            network.limit_rate(self._host, self._vmid, new)
        self._set_addresses(old, new)

    def recreate(self, old: Nic | None, new: Nic | None) -> None:
        """Remove whatever is left of ``old``, then add ``new``."""
        if old is not None:
            network.stop_dhcp(self._host, self._vmid, old.name)
            network.delete_veth(self._host, paths.veth(self._vmid, old.index))
        if new is None:
            return
        peer = network.create_veth(self._host, self._vmid, new)
        self._host.run(["ip", "link", "set", "dev", peer, "netns", self._init.network_namespace])
        self._ip("link", "set", "dev", peer, "name", new.name)
        self._ip("link", "set", "dev", new.name, "up")
        self._set_addresses(Nic(new.key, new.name), new)

    def _set_addresses(self, old: Nic, new: Nic) -> None:
        """The new address and route come first, so that connections that do not need the old one last."""
        if old.ip == "dhcp" != new.ip:
            network.stop_dhcp(self._host, self._vmid, old.name)
        device = ("dev", new.name)
        for (version, before, old_gateway), (_, address, gateway) in zip(
            static_addresses(old), static_addresses(new), strict=True
        ):
            if (before, old_gateway) == (address, gateway):
                continue
            family = f"-{version}"
            if (
                before
                and address
                and before != address
                and ip_interface(before).ip == ip_interface(address).ip
            ):
                self._ip(family, "address", "delete", before, *device, check=False)  # IPv6 has it only once
                before = None
            if address:
                self._ip(family, "address", "replace", address, *device)
            if before and before != address:
                # Without this, deleting the first address of a subnet deletes the others too.
                setting = f"/proc/sys/net/ipv4/conf/{new.name}/promote_secondaries"
                self._run("sh", "-c", 'echo 1 > "$1"', "sh", setting, check=False)
            if address and gateway:
                if ip_address(gateway) not in ip_interface(address).network:
                    self._ip(family, "route", "replace", gateway, *device)
                self._ip(family, "route", "replace", "default", "via", gateway, *device)
            elif old_gateway:
                self._ip(family, "route", "delete", "default", "via", old_gateway, *device, check=False)
            if before and before != address:
                self._ip(family, "address", "delete", before, *device, check=False)
        if new.host_managed and new.ip == "dhcp" != old.ip:
            self._start_dhcp(new)

    def _start_dhcp(self, nic: Nic) -> None:
        helper = RunFiles(self._host.settings, self._vmid).helper()
        if helper is None:
            raise GuestError("the container must be restarted before the node can run a DHCP client for it")
        self._host.run([helper, "dhcp", str(self._vmid), nic.name, str(self._init.pid)])

    def _ip(self, *arguments: str, check: bool = True) -> None:
        self._run("ip", *arguments, check=check)

    def _run(self, *argv: str, check: bool) -> None:
        self._host.run(["nsenter", f"--net={self._init.network_namespace}", "--", *argv], check=check)


def _differs(old: Nic, new: Nic, names: Iterable[str]) -> bool:
    """A switch that is off equals one that is not set: clients send both."""
    return any(old.options.get(name, "0").lower() != new.options.get(name, "0").lower() for name in names)
