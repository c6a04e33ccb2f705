"""Sets a container's host name, /etc/hosts, DNS and time zone. Pure."""

from __future__ import annotations

from typing import Final

from quorate.guests.lxc.setup.files import Tree, split_block, with_block
from quorate.guests.lxc.setup.inputs import Inputs

_SYSCONFIG: Final = "/etc/sysconfig/network"


def set_short_hostname(tree: Tree, inputs: Inputs) -> None:
    tree.write_lines("/etc/hostname", [inputs.short_name])


def set_full_hostname(tree: Tree, inputs: Inputs) -> None:
    tree.write_lines("/etc/hostname", [inputs.hostname])
    if tree.read(_SYSCONFIG) is not None:
        tree.set_variable(_SYSCONFIG, "HOSTNAME", inputs.hostname)


def set_gentoo_hostname(tree: Tree, inputs: Inputs) -> None:
    set_short_hostname(tree, inputs)
    tree.set_variable("/etc/conf.d/hostname", "hostname", f'"{inputs.short_name}"')


def set_hosts(tree: Tree, inputs: Inputs) -> None:
    others = {word for line in with_block(tree.lines("/etc/hosts"), []) for word in line.split()[:1]}
    block = [f"{ip} localhost.localnet localhost" for ip in ("127.0.0.1", "::1") if ip not in others]
    if "." in inputs.hostname:
        names = [inputs.hostname]
    else:
        names = [f"{inputs.hostname}.{domain}" for domain in inputs.search]
    tree.set_block("/etc/hosts", [*block, " ".join([inputs.address, *names, inputs.short_name])])


def drop_placeholder_host(tree: Tree) -> None:
    """Remove the line that LXC's image builder leaves for its own tools to fill in."""
    old = tree.lines("/etc/hosts")
    if (new := [line for line in old if line.split() != ["127.0.1.1", "LXC_NAME"]]) != old:
        tree.write_lines("/etc/hosts", new)


def set_dns(tree: Tree, inputs: Inputs) -> None:
    block = [f"search {' '.join(inputs.search)}"] if inputs.search else []
    block += [f"nameserver {server}" for server in inputs.nameservers]
    if block:
        old = tree.lines("/etc/resolv.conf")
        # Without a block, the file has the servers of whoever built the template.
        tree.write_lines("/etc/resolv.conf", with_block(old if split_block(old) else [], block))


def set_timezone(tree: Tree, inputs: Inputs) -> None:
    if inputs.timezone is None or tree.is_protected("/etc/localtime"):
        return
    zone = f"/usr/share/zoneinfo/{inputs.timezone}"
    if not tree.exists(zone):
        tree.warnings.append(f"time zone not set: the container has no '{zone}'; install tzdata in it")
        return
    tree.link("/etc/localtime", zone)
    if tree.exists("/etc/timezone"):
        tree.write_lines("/etc/timezone", [inputs.timezone])
