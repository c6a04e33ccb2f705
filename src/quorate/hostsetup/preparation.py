"""Takes away what keeps the services of a plain Debian host from working, and says what was changed.

When they leave, the host gets back what it needs.
"""

from __future__ import annotations

import hashlib
import ipaddress
import json
from typing import Final

from quorate.base.durable import write_file
from quorate.base.settings import API_PORT
from quorate.config.lines import encode
from quorate.config.storage import LOCAL, LOCAL_PATH, parse_storages
from quorate.config.storage_layout import PLACES
from quorate.hostsetup.lvm_filter import install_filter
from quorate.hostsetup.ownaddress import candidates, name_address
from quorate.node.files import HostFileError, changing, editable, read_file, replace_file
from quorate.node.host import Host
from quorate.node.names import hosts_problem
from quorate.node.net.addresses import parse_links

EXAMPLE: Final = "corosync.conf.example"
"""Where the configuration goes that Debian's package brings, beside its old place."""
CONTAINER_IDS: Final = "root:100000:65536"


def prepare(host: Host) -> None:
    """Run it before the services start for the first time; harmless later. Raises ClusterError."""
    set_example_aside(host)
    give_name_its_address(host)
    install_filter(host)
    delegate_container_ids(host)
    create_local_storage(host)


def release(host: Host) -> None:
    """Run it before the services stop for good: files of the host that are links into /etc/pve become files
    of their own. Root's SSH keys are among them, without which nobody might get in."""
    settings = host.settings
    for link, mode in (
        (settings.root_ssh_dir / "authorized_keys", 0o600),
        (settings.ssh_dir / "ssh_known_hosts", 0o644),
        (settings.at("/etc/cron.d/vzdump"), 0o644),
    ):
        if not link.is_symlink() or settings.mountpoint not in link.readlink().parents:
            continue
        try:
            write_file(link, link.read_bytes(), mode=mode)
        except OSError as err:
            host.out.error(
                f"'{link}' stays a link to '{link.readlink()}', which cannot be read - {err.strerror}"
            )


def create_local_storage(host: Host) -> None:
    """Create the directories of an unused storage ``local``, so that files can be copied there at once."""
    base = host.settings.at(LOCAL_PATH)
    try:
        base.mkdir(parents=True, exist_ok=True)
        if not any(base.iterdir()):
            for content in parse_storages("")[LOCAL].contents:
                if content in PLACES:
                    (base / PLACES[content]).mkdir(parents=True, exist_ok=True)
    except OSError as err:
        host.out.error(f"unable to create '{err.filename}' for the storage '{LOCAL}': {err.strerror}")


def web_interface_notice(host: Host) -> str:
    """Return the lines that say where to log in, and where the manual is."""
    address = next(iter(_named_addresses(host)), host.node)
    name = f"[{address}]" if ":" in address else address
    url = f"https://{name}:{API_PORT}"
    return f"The web interface is at {url} (user root, realm PAM).\nThe manual is at {url}/manual/."


def delegate_container_ids(host: Host) -> None:
    """Let root map the user and group IDs of unprivileged containers."""
    for path in map(host.settings.at, ("/etc/subuid", "/etc/subgid")):
        try:
            lines = path.read_bytes().splitlines()
            if CONTAINER_IDS.encode() not in lines:
                write_file(path, b"\n".join([*lines, CONTAINER_IDS.encode(), b""]), mode=0o644)
        except FileNotFoundError:
            continue  # Debian creates both; without them the administrator has turned subordinate IDs off
        except OSError as err:
            host.out.error(
                f"unable to add '{CONTAINER_IDS}' to '{path}', which containers need: {err.strerror}"
            )


def set_example_aside(host: Host) -> None:
    """Debian's package starts Corosync as a cluster of one node on 127.0.0.1. Taken for a real cluster, it
    would keep this host from creating or joining one."""
    configuration = host.settings.corosync_conf
    if not is_example(host):
        return
    host.run(["systemctl", "stop", "corosync.service"], check=False)
    configuration.rename(configuration.with_name(EXAMPLE))
    host.out.line(f"'{configuration}' was Debian's example: moved it to '{EXAMPLE}'")


def is_example(host: Host) -> bool:
    """Whether corosync.conf is the file that Debian's package brought, unchanged."""
    configuration = host.settings.corosync_conf
    asked = ["dpkg-query", "--show", "--showformat=${Conffiles}", "corosync"]
    brought = [line.split()[:2] for line in host.run(asked, check=False).stdout.splitlines()]
    try:
        found = hashlib.md5(configuration.read_bytes(), usedforsecurity=False).hexdigest()
    except FileNotFoundError:
        return False
    return [str(configuration), found] in brought


def give_name_its_address(host: Host) -> None:
    """Debian's installer lets the host's name stand for 127.0.1.1. The name gets the host's own address if
    there is only one that it can be; else a text says what to do."""
    if has_address(host):
        return
    hosts = host.settings.at("/etc/hosts")
    addresses = own_addresses(host)
    problem = f"the name '{host.node}' stands for no address that other nodes reach"
    if len(addresses) != 1:
        choice = f" (one of {', '.join(addresses)})" if addresses else ""
        host.out.error(
            f"{problem}: add a line with this host's address in the cluster's network{choice} and its name"
            f" to '{hosts}', then run 'systemctl restart pve-cluster pveproxy'"
        )
        return
    try:
        with changing(host.settings):
            text = editable(read_file(hosts))
            changed = name_address(text, host.node, addresses[0])
            if fault := hosts_problem(changed, text):
                raise HostFileError(f"unable to change '{hosts}' - {fault}")
            replace_file(hosts, encode(changed))
    except HostFileError as err:
        host.out.error(f"{problem}, and {err}. The line to add: {addresses[0]} {host.node}")
        return
    host.out.line(f"{problem}: '{hosts}' now says {addresses[0]}")


def has_address(host: Host) -> bool:
    """Whether the host's name stands for an address that is no loopback one."""
    return bool(_named_addresses(host))


def own_addresses(host: Host) -> list[str]:
    """What the host's name may stand for: one address if that is clear."""
    routes = []
    for family in ("-4", "-6"):
        shown = host.run(["ip", "-json", family, "route", "show", "default"], check=False).stdout
        routes += json.loads(shown or "[]")
    links = host.run(["ip", "-json", "address", "show", "up", "scope", "global"], check=False).stdout
    return candidates(routes, parse_links(links))


def _named_addresses(host: Host) -> list[str]:
    try:
        addresses = host.lookup(host.node)
    except OSError:
        return []
    return [address for address in addresses if not ipaddress.ip_address(address).is_loopback]
