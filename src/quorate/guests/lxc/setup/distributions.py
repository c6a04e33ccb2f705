"""The differences between distributions, as one class each. Pure."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.guests.lxc.setup import gettys, names, network
from quorate.guests.lxc.setup.files import Tree
from quorate.guests.lxc.setup.identity import renew_snakeoil_key
from quorate.guests.lxc.setup.ifupdown import write_interfaces
from quorate.guests.lxc.setup.inputs import Inputs


@dataclass(frozen=True)
class Distribution:
    """The defaults: systemd with networkd."""

    tree: Tree
    inputs: Inputs
    version: tuple[int, ...]
    tty_prefix: str
    """The directory of the ttys below /dev with its slash, or empty."""

    def set_hostname(self) -> None:
        names.set_short_hostname(self.tree, self.inputs)

    def set_timezone(self) -> None:
        names.set_timezone(self.tree, self.inputs)

    def set_network(self) -> None:
        network.write_networkd(self.tree, self.inputs)

    def set_gettys(self) -> None:
        gettys.set_systemd_gettys(self.tree, self.inputs.ttys, self.tty_prefix)

    def set_preset(self) -> None:
        pass

    def fix_template(self) -> None:
        """Adapt an image that was not built for this kind of container; runs at create and restore."""
        names.drop_placeholder_host(self.tree)
        gettys.allow_root_logins(self.tree, self.tty_prefix)

    def renew_secrets(self) -> None:
        """Replace secrets other than SSH keys that all containers of the template would share."""

    def _enable_networkd(self) -> None:
        for target, suffix in (("multi-user.target", "service"), ("sockets.target", "socket")):
            if unit := gettys.packaged_unit(self.tree, f"systemd-networkd.{suffix}"):
                gettys.enable_unit(self.tree, target, f"systemd-networkd.{suffix}", unit)

    def _default_locale(self) -> None:
        if not self.tree.exists("/etc/locale.conf"):
            self.tree.write_lines("/etc/locale.conf", ["LANG=C.utf8"])


class Debian(Distribution):
    def set_network(self) -> None:
        match network.installed_tool(self.tree):
            case "networkd":
                # The image's own file stays in charge of a NIC that never had an address in the config
                addressed = network.addressed_nics(self.inputs)
                nics = (
                    nic
                    for nic in self.inputs.nics
                    if nic in addressed or network.has_our_networkd_file(self.tree, nic)
                )
                network.write_networkd(self.tree, replace(self.inputs, nics=tuple(nics)))
                if addressed:
                    self._enable_networkd()
            case "NetworkManager":
                network.write_keyfiles(self.tree, self.inputs)
            case _:
                write_interfaces(self.tree, self.inputs, cidr=self.version >= (10,))

    def set_gettys(self) -> None:
        super().set_gettys()
        option = "--noclear" if self.version >= (7,) else "-L"

        def getty(number: int) -> str:
            return f"{number}:{2345 if number == 1 else 23}:respawn:/sbin/getty {option} 38400 tty{number}"

        gettys.set_inittab_gettys(self.tree, self.inputs.ttys, getty, power=True)

    def set_preset(self) -> None:
        if self.version >= (12,):
            gettys.write_preset(self.tree, networkd=network.installed_tool(self.tree) == "networkd")

    def fix_template(self) -> None:
        pass

    def renew_secrets(self) -> None:
        renew_snakeoil_key(self.tree)


class Ubuntu(Distribution):
    def set_network(self) -> None:
        if self.version >= (17, 10):
            super().set_network()
        else:
            write_interfaces(self.tree, self.inputs, cidr=False)

    def set_preset(self) -> None:
        if self.version >= (23, 4):
            gettys.write_preset(self.tree, networkd=True)

    def fix_template(self) -> None:
        self.tree.remove("/etc/netplan/10-lxc.yaml")
        if (17, 10) <= self.version < (23, 4):
            self._enable_networkd()

    def renew_secrets(self) -> None:
        renew_snakeoil_key(self.tree)


class Alpine(Distribution):
    def set_network(self) -> None:
        write_interfaces(self.tree, self.inputs, cidr=self.version >= (3, 13), dynamic_ipv6=False)

    def set_gettys(self) -> None:
        gettys.set_inittab_gettys(
            self.tree, self.inputs.ttys, lambda number: f"tty{number}::respawn:/sbin/getty 38400 tty{number}"
        )

    def fix_template(self) -> None:
        super().fix_template()
        runlevels = {"boot": ("networking", "bootmisc", "hostname"), "shutdown": ("killprocs", "savecache")}
        for runlevel, services in runlevels.items():
            for service in services:
                if self.tree.exists(f"/etc/init.d/{service}"):
                    self.tree.link(f"/etc/runlevels/{runlevel}/{service}", f"/etc/init.d/{service}")


class OpenEuler(Distribution):
    def set_hostname(self) -> None:
        names.set_full_hostname(self.tree, self.inputs)

    def set_network(self) -> None:
        network.write_ifcfg(self.tree, self.inputs)

    def set_preset(self) -> None:
        if self.version >= (8,):
            gettys.write_preset(self.tree, networkd=None)

    def fix_template(self) -> None:
        super().fix_template()
        gettys.mask_kernel_mounts(self.tree)
        self._default_locale()


class CentOS(OpenEuler):
    def set_network(self) -> None:
        if self.version >= (10,):
            network.write_keyfiles(self.tree, self.inputs)
        else:
            super().set_network()


class Fedora(Distribution):
    def set_hostname(self) -> None:
        names.set_full_hostname(self.tree, self.inputs)

    def set_preset(self) -> None:
        if self.version >= (37,):
            gettys.write_preset(self.tree, networkd=True)


class ArchLinux(Distribution):
    def set_preset(self) -> None:
        gettys.write_preset(self.tree, networkd=True)


class Suse(Distribution):
    def set_network(self) -> None:
        network.write_suse(self.tree, self.inputs)

    def fix_template(self) -> None:
        super().fix_template()
        self._default_locale()
        if not self.tree.exists("/etc/localtime"):
            self.tree.link("/etc/localtime", "/usr/share/zoneinfo/UTC")


class Gentoo(Distribution):
    def set_hostname(self) -> None:
        names.set_gentoo_hostname(self.tree, self.inputs)

    def set_network(self) -> None:
        network.write_netifrc(self.tree, self.inputs)

    def set_gettys(self) -> None:
        super().set_gettys()
        gettys.set_inittab_gettys(
            self.tree, self.inputs.ttys, lambda number: f"{number}::respawn:/sbin/agetty 38400 tty{number}"
        )


class NixOS(Distribution):
    """Generates its gettys and time zone from its own configuration."""

    def set_timezone(self) -> None:
        pass

    def set_gettys(self) -> None:
        pass


DISTRIBUTIONS: Final[dict[str, type[Distribution]]] = {
    "debian": Debian,
    "devuan": Debian,
    "ubuntu": Ubuntu,
    "alpine": Alpine,
    "centos": CentOS,
    "openeuler": OpenEuler,
    "fedora": Fedora,
    "archlinux": ArchLinux,
    "opensuse": Suse,
    "gentoo": Gentoo,
    "nixos": NixOS,
}
