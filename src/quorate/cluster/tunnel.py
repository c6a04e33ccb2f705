"""``pvecm mtunnel``: the target side of migrations through SSH; its output is a protocol (pvecm 1.15)."""

from __future__ import annotations

import re
import sys
from collections.abc import Sequence

from quorate.base.errors import ClusterError
from quorate.config import datacenter
from quorate.config.lines import decode
from quorate.node.host import Host, Output
from quorate.node.net.addresses import parse_links

MAX_CONFIG = 1024 * 1024


def run(
    host: Host,
    out: Output,
    *,
    network: str | None,
    get_migration_ip: bool,
    run_command: bool,
    command: Sequence[str],
) -> int:
    """Serve one caller and return the exit status. Raises ClusterError."""
    if not host.cfs.quorate():
        out.line("no quorum")
        return 0
    network = network or configured_network(host)
    if get_migration_ip:
        if run_command:
            raise ClusterError("cannot use --run-command with --get_migration_ip")
        ip = migration_ip(host, network) if network else None
        out.line(f"ip: '{ip}'" if ip else "no ip")  # `parse_ip` reads it
        return 0
    if run_command:
        if not command:
            raise ClusterError("missing command")
        raise ClusterError(
            "unable to run a command behind a socket: 'mtunnel --run-command' is not there yet,"
            " use the secure migration type"
        )
    out.line("tunnel online")
    for line in sys.stdin:
        if line.rstrip("\r\n") == "quit":
            break
    return 0


def parse_ip(answer: str) -> str | None:
    """The address in another node's answer to ``--get_migration_ip``."""
    found = re.findall(r"^ip: '(.+)'$", answer, re.MULTILINE)
    return str(found[0]) if len(found) == 1 else None


def migration_ip(host: Host, network: str) -> str:
    """The one local address inside ``network`` on an interface that is up; raises ClusterError."""
    result = host.run(["ip", "-json", "address", "show", "to", network, "up"])
    try:
        addresses = {info["local"] for link in parse_links(result.stdout) for info in link["addr_info"]}
    except ValueError as e:
        raise ClusterError(f"could not get migration ip: unexpected answer of 'ip': {e}") from e
    if not addresses:
        text = f"no IP address configured on local node for network '{network}'"
        raise ClusterError(f"could not get migration ip: {text}")
    if len(addresses) > 1:
        text = f"multiple, different, IP address configured for network '{network}'"
        raise ClusterError(f"could not get migration ip: {text}")
    return str(addresses.pop())


def configured_network(host: Host) -> str | None:
    """The migration network of datacenter.cfg; None without one, or where the line is not valid."""
    try:
        options, warnings = datacenter.parse(decode(host.cfs.read(datacenter.FILE)))
    except FileNotFoundError:
        return None
    for text in warnings:
        if "'migration'" in text:
            host.out.error(text)
    migration = options.get("migration")
    network = migration.get("network") if isinstance(migration, dict) else None
    return str(network) if network else None
