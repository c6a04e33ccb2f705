"""Query link connectivity on every online node."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Mapping
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Final

from quorate.base.errors import ClusterError
from quorate.cluster.links.link_plan import Connected, all_pairs
from quorate.cluster.parallel_ssh import ask_nodes
from quorate.cluster.tunnel import parse_ip
from quorate.corosync.conf import CorosyncConf, node_links, text_of
from quorate.node.host import Host
from quorate.schema.formats import is_ip

Address = IPv4Address | IPv6Address

STATUS: Final = "corosync-cfgtool -s"
OWN: Final = "ip -o address show"

_LINK: Final = re.compile(r"^LINK ID (\d+)")
_ADDRESS: Final = re.compile(r"\binet6? ([0-9a-fA-F.:]+)")
_NODE: Final = re.compile(r"^\s*nodeid:\s*(\d+):\s*(\w+)")


def connected_links(host: Host, conf: CorosyncConf) -> Connected:
    """Return the links that work in both directions. Raises ClusterError if a node does not respond."""
    members = host.cfs.members().nodes
    online = [name for name, member in members.items() if member.online and name in conf.nodes]
    views = {}
    for name, said in ask_nodes(host, online, STATUS).items():
        if said.failure:
            raise ClusterError(f"unable to read the state of the links on '{name}' - {said.failure}")
        views[name] = parse_status(said.output)
    ids = {name: int(text_of(section, "nodeid") or "0") for name, section in conf.nodes.items()}
    return both_ways(views, ids)


def addresses_in(host: Host, conf: CorosyncConf, network: str) -> dict[str, str]:
    """Each node's own address in a network. Raises ClusterError for nodes that have none, or several."""
    command = f"pvecm mtunnel --get_migration_ip 1 --migration_network {shlex.quote(network)}"
    found = {}
    for name, said in ask_nodes(host, conf.nodes, command).items():
        if said.failure:
            raise ClusterError(f"'{name}' has no address for {network} - {said.failure}")
        if (address := parse_ip(said.output)) is None:
            raise ClusterError(f"'{name}' has no address in {network}")
        found[name] = address
    return found


def not_there(host: Host, conf: CorosyncConf, planned: Iterable[CorosyncConf]) -> list[str]:
    """New addresses that online nodes do not have, so that Corosync could not use them.

    Raises ClusterError if a node does not respond.
    """
    wanted = new_addresses(conf, planned)
    members = host.cfs.members().nodes
    online = [name for name in wanted if (member := members.get(name)) is not None and member.online]
    missing = []
    for name, said in ask_nodes(host, online, OWN).items():
        if said.failure:
            raise ClusterError(f"unable to read the addresses of '{name}' - {said.failure}")
        own = {ip_address(text) for text in _ADDRESS.findall(said.output)}
        missing += [f"'{name}' does not have {address}" for address in wanted[name] if address not in own]
    return missing


def new_addresses(conf: CorosyncConf, planned: Iterable[CorosyncConf]) -> dict[str, list[Address]]:
    """Return the new addresses by node. Host names are omitted: each node resolves them itself."""
    found: dict[str, list[Address]] = {}
    for changed in planned:
        for name, node in changed.nodes.items():
            known = {*node_links(conf.nodes.get(name, {})).values()}
            for text in node_links(node).values():
                if (
                    text not in known
                    and is_ip(text)
                    and (address := ip_address(text)) not in found.get(name, ())
                ):
                    found.setdefault(name, []).append(address)
    return found


def parse_status(text: str) -> dict[int, set[int]]:
    """Node id -> the links that connect this node with it, from the output of STATUS."""
    found: dict[int, set[int]] = {}
    link = None
    for line in text.splitlines():
        if (match := _LINK.match(line)) is not None:
            link = int(match[1])
        elif link is not None and (match := _NODE.match(line)) is not None and match[2] == "connected":
            found.setdefault(int(match[1]), set()).add(link)
    return found


def both_ways(views: Mapping[str, Mapping[int, Iterable[int]]], ids: Mapping[str, int]) -> Connected:
    """A link counts if both nodes see the other one over it."""
    result = {}
    for pair in all_pairs(views):
        one, two = sorted(pair)
        result[pair] = frozenset(views[one].get(ids[two], ())) & frozenset(views[two].get(ids[one], ()))
    return result
