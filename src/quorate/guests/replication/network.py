"""Finds the address at which replication reaches a node."""

from __future__ import annotations

import shlex
from typing import Final

from quorate.base.errors import ClusterError
from quorate.base.process.commands import CommandError
from quorate.cluster.tunnel import migration_ip, parse_ip
from quorate.config import datacenter
from quorate.config.lines import decode
from quorate.guests.core.replicas.errors import ReplicationError
from quorate.guests.core.replicas.method import Peer
from quorate.node.host import Host

QUERY_TIMEOUT: Final = 60.0


def replication_network(host: Host) -> str | None:
    """Return the network of ``replication`` in datacenter.cfg, else that of ``migration``."""
    try:
        options, _ = datacenter.parse(decode(host.cfs.read(datacenter.FILE)))
    except FileNotFoundError:
        return None
    settings = (options.get(key) for key in ("replication", "migration"))
    return next((each["network"] for each in settings if isinstance(each, dict) and "network" in each), None)


def find_peer(host: Host, node: str, network: str | None) -> Peer:
    """Return an online member with its address in ``network``. Raises ReplicationError, CfsError."""
    member = host.cfs.members().nodes.get(node)
    if member is None:
        raise ReplicationError(f"target node '{node}' is not a member of the cluster: delete the job")
    if not member.online:
        raise ReplicationError(f"target node '{node}' is offline")
    try:
        peer = Peer(node=node, address=host.node_ip(node))
        if network is None:
            return peer
        migration_ip(host, network)
        argv = ["pvecm", "mtunnel", "-migration_network", shlex.quote(network), "-get_migration_ip"]
        address = parse_ip(host.run(peer.command(host, *argv), timeout=QUERY_TIMEOUT).stdout)
    except (ClusterError, CommandError) as err:
        raise ReplicationError(f"unable to find the replication address of node '{node}': {err}") from err
    if address is None:
        raise ReplicationError(f"failed to get ip for node '{node}' in network '{network}'")
    return Peer(node=node, address=address)
