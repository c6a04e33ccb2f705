"""Installs Ceph's packages, creates the cluster's ceph.conf, and connects a node to it."""

from __future__ import annotations

import ipaddress
import re
import shutil
import uuid
from typing import Final

from quorate.base.durable import write_file, write_link
from quorate.ceph.connection import Ceph, CephError, run_local
from quorate.ceph.monitor_addresses import monitor_address, names_monitors
from quorate.config.ceph import FILE, CephConf
from quorate.node.host import Host
from quorate.node.net.addresses import parse_links
from quorate.storage.backends.ceph.client import ADMIN_KEYRING

PACKAGES: Final = ("ceph-mon", "ceph-mgr", "ceph-osd", "ceph-mds", "ceph-fuse", "qemu-block-extra")
DISK_PACKAGES: Final = ("fdisk", "lvm2", "udev")
"""What creating an OSD on a disk needs besides."""
INSTALL_TIMEOUT: Final = 86_400.0
"""Seconds. apt may wait for the administrator, and has its own limits for the network."""
USER: Final = "ceph"
ADMIN_CAPS: Final = dict.fromkeys(("mds", "mgr", "mon", "osd"), "allow *")

Interface = ipaddress.IPv4Interface | ipaddress.IPv6Interface


def missing_packages(host: Host) -> list[str]:
    wanted = [*PACKAGES, *DISK_PACKAGES]
    listed = host.run(["dpkg-query", "-W", "-f", "${Package} ${db:Status-Status}\\n", *wanted], check=False)
    return [name for name in wanted if f"{name} installed" not in listed.stdout.splitlines()]


def install(host: Host, *, assume_yes: bool) -> None:
    """Install the missing packages from the node's apt sources. Raises CephError."""
    if missing := missing_packages(host):
        host.out.line(f"installing {' '.join(missing)}")
        argv = ["apt-get", "install", "--no-install-recommends", "--no-remove"]
        argv += [*(["--yes"] if assume_yes else []), *missing]
        host.run(argv, interactive=True, check=False, timeout=INSTALL_TIMEOUT)
        if missing := missing_packages(host):
            raise CephError(
                f"these packages are still missing: {' '.join(missing)}. Run 'apt-get update', check this"
                " node's apt sources, and repeat 'pveceph install'"
            )
    host.out.line(f"Ceph {installed_release('ceph-mon')} is installed")


def installed_release(program: str) -> int:
    """Return the major version of one of Ceph's programs."""
    text = run_local([program, "--version"], "determine Ceph's version").stdout
    if (match := re.match(r"ceph version (\d+)\.", text)) is None:
        raise CephError(f"unable to determine Ceph's version: '{program} --version' printed {text[:60]!r}")
    return int(match[1])


def require_release(ceph: Ceph, program: str) -> None:
    """Refuse to add a daemon that is older than the cluster's monitors."""
    installed, needed = installed_release(program), int(ceph.query("mon", "dump").get("min_mon_release", 0))
    if installed < needed:
        raise CephError(
            f"the cluster runs Ceph {needed}, but this node has Ceph {installed}: install Ceph {needed} here"
        )


def init(
    ceph: Ceph,
    *,
    network: str | None = None,
    cluster_network: str | None = None,
    size: int | None = None,
    min_size: int | None = None,
    disable_cephx: bool = False,
) -> None:
    """Create what is missing of ceph.conf and the admin's key. Of an existing file, only networks change."""
    host = ceph.host
    _check_link(host)
    with ceph.locked() as held:
        conf = ceph.conf() if ceph.is_initialized() else CephConf()
        if "global" not in conf:
            _set_defaults(conf, size or 3, min_size or min(2, size or 3), disable_cephx=disable_cephx)
            network = network or _own_network(host)
        elif size or min_size or disable_cephx:
            host.out.warning(f"'{FILE}' exists already: 'size', 'min_size' and 'disable_cephx' are ignored")
        if network:
            conf.set("global", "public_network", network)
            if cluster_network or not conf.get("global", "cluster_network"):
                conf.set("global", "cluster_network", cluster_network or network)
            _check_monitors_within(conf, network)
        if not conf.get("client", "keyring"):
            conf.set("client", "keyring", "/etc/pve/priv/$cluster.$name.keyring")
        if not host.cfs.exists(ADMIN_KEYRING):
            if names_monitors(conf):
                raise CephError(
                    f"Ceph has monitors, but '{host.settings.mountpoint / ADMIN_KEYRING}' is missing, and"
                    " they would reject a new key: copy it from a node's /etc/ceph/ceph.client.admin.keyring"
                )
            host.cfs.write(ADMIN_KEYRING, new_keyring("client.admin", ADMIN_CAPS), mode=0o600)
        ceph.write_conf(conf, held)
    connect_node(ceph)


def connect_node(ceph: Ceph) -> None:
    """Link /etc/ceph/ceph.conf to the cluster's, and keep a copy of the admin's key beside it."""
    host = ceph.host
    ceph.conf()
    _check_link(host)
    directory = host.settings.at("/etc/ceph")
    directory.mkdir(exist_ok=True)
    write_link(directory / FILE, host.settings.mountpoint / FILE)
    copy = directory / "ceph.client.admin.keyring"
    if not copy.exists() and host.cfs.exists(ADMIN_KEYRING):
        write_file(copy, host.cfs.read(ADMIN_KEYRING), mode=0o600)
        shutil.chown(copy, USER, USER)


def new_keyring(entity: str, caps: dict[str, str]) -> bytes:
    key = run_local(["ceph-authtool", "--gen-print-key"], f"create the key of '{entity}'").stdout.strip()
    lines = [f"[{entity}]", f"\tkey = {key}", *(f'\tcaps {name} = "{cap}"' for name, cap in caps.items())]
    return "\n".join([*lines, ""]).encode()


def own_interfaces(host: Host) -> list[Interface]:
    """Return this node's addresses on interfaces that are up."""
    links = parse_links(host.run(["ip", "-json", "address", "show", "up"]).stdout)
    return [
        ipaddress.ip_interface(f"{info['local']}/{info['prefixlen']}")
        for link in links
        for info in link["addr_info"]
    ]


def addresses_in(host: Host, networks: str) -> list[str]:
    """Return this node's addresses in a list of networks, as ceph.conf has it."""
    return [str(own.ip) for own in own_interfaces(host) if is_within(str(own.ip), networks)]


def is_within(address: str, networks: str) -> bool:
    try:
        parsed = [ipaddress.ip_network(name, strict=False) for name in re.findall(r"[^\s,;]+", networks)]
        return any(ipaddress.ip_address(address) in network for network in parsed)
    except ValueError as err:
        raise CephError(f"invalid network or address in '{FILE}': {err}") from err


def _set_defaults(conf: CephConf, size: int, min_size: int, *, disable_cephx: bool) -> None:
    if min_size > size:
        raise CephError(f"'min_size' ({min_size}) must not exceed 'size' ({size})")
    conf.set("global", "fsid", str(uuid.uuid4()))
    for party in ("cluster", "service", "client"):
        conf.set("global", f"auth_{party}_required", "none" if disable_cephx else "cephx")
    conf.set("global", "osd_pool_default_size", str(size))
    conf.set("global", "osd_pool_default_min_size", str(min_size))
    conf.set("global", "mon_allow_pool_delete", "true")


def _own_network(host: Host) -> str:
    address = ipaddress.ip_address(host.local_ip())
    for own in own_interfaces(host):
        if own.ip == address and own.network.num_addresses > 1:
            host.out.line(f"using {own.network}, the network of this node's address")
            return str(own.network)
    raise CephError(f"unable to find the network of this node's address {address}: pass '--network'")


def _check_monitors_within(conf: CephConf, network: str) -> None:
    for name in conf.ids("mon"):
        address = monitor_address(conf, name)
        if address and not is_within(address, network):
            raise CephError(
                f"monitor '{name}' has the address {address}, which is not in {network}. To move Ceph, list"
                f" both networks in 'public_network' of '{FILE}', and recreate one monitor at a time"
            )


def _check_link(host: Host) -> None:
    link, target = host.settings.at(f"/etc/ceph/{FILE}"), host.settings.mountpoint / FILE
    if (link.is_symlink() or link.exists()) and link.resolve() != target.resolve():
        raise CephError(
            f"file '{link}' already exists and is not a symlink to {target}. If it belongs to another Ceph"
            " cluster that this node no longer needs, move it away"
        )
