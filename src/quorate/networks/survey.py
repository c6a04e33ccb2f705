"""Queries all nodes before a private network is created, and probes its tunnels afterwards."""

from __future__ import annotations

import ipaddress
import json
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from typing import Final

from quorate.base.packages import install_advice
from quorate.cluster.parallel_ssh import ask_nodes
from quorate.config.sdn.model import Address, SdnConfig
from quorate.networks.creation import Survey
from quorate.networks.facts import read_members
from quorate.networks.mixed_cluster import unfit_nodes
from quorate.networks.model import Member, is_ours
from quorate.networks.private import PrivateNetwork
from quorate.networks.reports import AVAILABLE, read_reports
from quorate.networks.rollout import online_nodes
from quorate.node.host import Host
from quorate.node.net.ping import Target, ping

HEADERS: Final = 28
"""Of IPv4 and ICMP."""
ATTEMPTS: Final = (0.3, 1.0, 2.0)
"""Seconds to wait for the answers. Silent peers are tried again: their firewall may be catching up."""
PARALLEL_PROBES: Final = 256
"""Each has a raw socket, which gets a copy of all answers."""

_DAEMON: Final = "/usr/share/pve-manager/helpers/pve-networks"
_PROGRAMS: Final = ("/usr/sbin/dnsmasq", "/usr/sbin/nft")
_COMMAND: Final = (
    "sh -ec 'ip -json -details address; ip -json -4 route; ss -Hlntu;"
    " grep -hs ^nameserver /etc/resolv.conf /run/systemd/resolve/resolv.conf || true;"
    f' for p in {_DAEMON} {" ".join(_PROGRAMS)}; do [ -x "$p" ] || echo "$p"; done\''
)


def survey_nodes(host: Host) -> dict[str, Survey]:
    """Raises CfsError, NetworkError."""
    members = read_members(host)
    surveys = {node: Survey(addresses=member.addresses) for node, member in members.items()}
    for node, said in ask_nodes(host, members.keys() & set(online_nodes(host)), _COMMAND).items():
        if said.failure:
            problem = f"cannot query node '{node}': {said.failure}"
            surveys[node] = Survey(addresses=members[node].addresses, problems=(problem,))
        else:
            surveys[node] = _parse(node, members[node], said.output)
    for node, reason in unfit_nodes(host.cfs).items():
        if node in surveys:
            problem = f"node '{node}' cannot take part, since {reason}: name the others with 'nodes'"
            surveys[node] = replace(surveys[node], problems=(problem,))
    return surveys


def probe(host: Host, config: SdnConfig, names: Iterable[str]) -> list[tuple[str, str, str]]:
    """Ping each online peer through these private networks, at their full MTU.

    Return network, peer and cause of each failure. Raises QuorateError.
    """
    members, online, reports = read_members(host), online_nodes(host), read_reports(host.cfs)
    by_mtu: dict[int, dict[Target, tuple[str, str]]] = {}
    for name in names:
        zone = config.zones[config.vnets[name].zone]
        ids = {node: member.node_id for node, member in members.items() if zone.is_on(node)}
        addresses = {
            node: str(address)
            for node, address in PrivateNetwork.of(config, name).node_addresses(ids).items()
            if node in online
            and node in reports
            and reports[node].status(name, config.version)[0] == AVAILABLE
        }
        if own := addresses.pop(host.node, None):
            targets = by_mtu.setdefault(zone.mtu or 1450, {})
            targets |= {Target(address, own): (name, node) for node, address in addresses.items()}
    failures = []
    for mtu, targets in by_mtu.items():
        failed = _silent(targets, mtu - HEADERS)
        dead = set(_silent(failed, 0))
        too_small = f"packets of {mtu} bytes are lost: raise the MTU between the nodes, or lower the zone's"
        blocked = "no packet arrives: allow VXLAN (UDP port 4789) between the nodes"
        failures += [(*targets[target], blocked if target in dead else too_small) for target in failed]
    return failures


def _silent(targets: Iterable[Target], size: int) -> list[Target]:
    silent = list(targets)
    for wait in ATTEMPTS:
        batches = [
            silent[start : start + PARALLEL_PROBES] for start in range(0, len(silent), PARALLEL_PROBES)
        ]
        results = (ping(batch, count=1, interval=0, wait=wait, size=size) for batch in batches)
        silent = [target for result in results for target, echoes in result.items() if not echoes.times]
    return silent


def _name_servers(rows: list[list[str]]) -> Iterator[ipaddress.IPv4Address]:
    for row in rows:
        if row[0] == "nameserver" and len(row) > 1:
            with suppress(ValueError):  # IPv6
                yield ipaddress.IPv4Address(row[1])


def _listeners(rows: list[list[str]], addresses: Iterable[Address]) -> Iterator[tuple[str, int]]:
    """Forwards take IPv4 only, and nothing that is addressed to loopback or to a VNet's gateway."""
    reachable = {"*", "0.0.0.0", *(form.format(each) for each in addresses for form in ("{}", "[::ffff:{}]"))}
    for row in rows:
        if row[0] in ("tcp", "udp"):
            address, _, port = row[4].rpartition(":")
            if address.partition("%")[0] in reachable:
                yield row[0], int(port)


def _parse(node: str, member: Member, output: str) -> Survey:
    links, routes, *lines = output.split("\n")
    rows = [line.split() for line in lines if line.strip()]
    devices = [link for link in json.loads(links) if "ifname" in link]
    mtus = {
        ipaddress.ip_address(entry["local"]): link["mtu"]
        for link in devices
        for entry in link["addr_info"]
        if entry.get("scope") == "global" and not is_ours(link)
    }
    problems = [f"node '{node}' runs an older version of quorate: update it"] if _DAEMON in lines else []
    if programs := [path.rpartition("/")[2] for path in _PROGRAMS if path in lines]:
        problems.append(f"a private network needs {install_advice(programs, node)}")
    networks = (
        ipaddress.IPv4Network(route["dst"]) for route in json.loads(routes) if route["dst"] != "default"
    )
    addresses = tuple(dict.fromkeys((*member.addresses, *mtus)))
    kinds = (link.get("linkinfo", {}) for link in devices)
    return Survey(
        addresses=addresses,
        name_servers=tuple(_name_servers(rows)),
        vnis=frozenset(each["info_data"].get("id", 0) for each in kinds if each.get("info_kind") == "vxlan"),
        listeners=frozenset(_listeners(rows, addresses)),
        mtus=mtus,
        devices=frozenset(link["ifname"] for link in devices),
        routes=tuple(
            network for network in networks if network.prefixlen >= 8
        ),  # a VPN's 0.0.0.0/1 is a default
        problems=tuple(problems),
    )
