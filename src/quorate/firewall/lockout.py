"""Checks whether rules would let the administrator who changes them connect again."""

from __future__ import annotations

import json
import os
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from quorate.base.settings import API_PORT
from quorate.config.firewall_model import TCP, FirewallFile
from quorate.config.firewall_options import option
from quorate.config.firewall_values import parse_network
from quorate.firewall.automatic import Environment
from quorate.firewall.host_compiler import compile_host
from quorate.firewall.ruleset import HOST
from quorate.firewall.simulator import Outcome, Packet, Zone, simulate
from quorate.node.host import Host
from quorate.schema.formats import is_ip

CLIENT_PORT: Final = 49152
"""Stands for the source port of the next connection."""


@dataclass(frozen=True, slots=True)
class Connection:
    """How a client reaches this node."""

    source: str
    dest: str
    port: int
    interface: str


def caller_connection(host: Host, client_ip: str) -> Connection | None:
    """Describe the connection of an API client, or else of this SSH session; None if there is neither."""
    source, dest, port = client_ip, "", API_PORT
    session = os.environ.get("SSH_CONNECTION", "").split()
    if not source and len(session) == 4 and session[3].isdecimal():
        source, dest, port = session[0], session[2], int(session[3])
    source, dest = (address.partition("%")[0] for address in (source, dest))
    source = source.removeprefix("::ffff:") if "." in source else source
    if not is_ip(source):
        return None
    route = route_to(host, source)
    return Connection(source, dest or route.get("prefsrc", source), port, route.get("dev", ""))


def route_to(host: Host, address: str) -> dict[str, str]:
    """Return the kernel's route, with ``dev`` and ``prefsrc``; empty if there is none."""
    with suppress(ValueError, IndexError):
        return dict(json.loads(host.run(["ip", "-json", "route", "get", address], check=False).stdout)[0])
    return {}


def check(
    cluster: FirewallFile, own: FirewallFile, environment: Environment, connection: Connection
) -> Outcome:
    """Simulate the connection under these files. A firewall that is enabled only on trial blocks nobody."""
    if option(cluster, "enable") != 1 or not option(own, "enable"):
        return Outcome()
    source, dest = parse_network(connection.source), parse_network(connection.dest)
    packet = Packet(source, dest, TCP, CLIENT_PORT, connection.port)
    tables = {HOST: compile_host(cluster, own, environment)}
    return simulate(tables, packet, Zone(interface=connection.interface), Zone(is_host=True))
