"""Read and change the joining node's entry in the cluster's node list through a member's API.

An entry with the same name may exist: this machine's from before a reinstall, or another machine's, whose
address must not be overwritten.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from quorate.base.errors import ClusterError
from quorate.base.settings import OWN_JOIN_VERSION
from quorate.cluster.joining.peer import Peer, PeerError
from quorate.corosync.conf import node_links
from quorate.node.host import Host

NOT_KNOWN: Final = "is not a known host of the cluster"

Entry = Mapping[str, Any]


def find(peer: Peer, node: str) -> Entry | None:
    """Return the node's entry, or None. Raises PeerError if the request fails."""
    return named(list_entries(peer), node)


def list_entries(peer: Peer) -> list[Entry]:
    """Return the cluster's node list; this needs no quorum. Raises PeerError."""
    return list(peer.call("GET", "/cluster/config/nodes") or ())


def named(entries: list[Entry], node: str) -> Entry | None:
    # In old clusters nodes have no `name`
    return next((entry for entry in entries if node in (entry.get("node"), entry.get("name"))), None)


def refuse_if_online(host: Host, peer: Peer) -> None:
    """Raise ClusterError if a member of this node's name is online, and is another machine."""
    try:
        status: Any = peer.call("GET", "/cluster/status")
    except PeerError as e:
        raise ClusterError(
            f"unable to tell whether another '{host.node}' is online in the cluster: {e}"
        ) from e
    for member in status or ():
        if (
            member.get("type") != "node"
            or member.get("name") != host.node
            or not int(member.get("online", 0))
        ):
            continue
        ip = member.get("ip")
        if ip is None or not host.has_address(str(ip)):
            raise ClusterError(namesake_text(host.node, ip))


def namesake_text(node: str, ip: str | None) -> str:
    at = f" at {ip}" if ip else ""
    return f"'{node}' is a member of this cluster and online{at}: give this machine another name"


def put_back(peer: Peer, node: str, entry: Entry, *, version: int) -> None:
    """Give the entry the addresses that it had before the join."""
    form: dict[str, object] = {
        "force": True,
        "nodeid": entry["nodeid"],
        "votes": entry.get("quorum_votes", 0),
    }
    form |= {f"link{number}": address for number, address in node_links(entry).items()}
    if version >= 1:
        form["apiversion"] = OWN_JOIN_VERSION
    peer.call("POST", f"/cluster/config/nodes/{node}", form)


def take_back(peer: Peer, node: str) -> None:
    """Remove the entry that the join made."""
    path = f"/cluster/config/nodes/{node}"
    try:
        peer.call("DELETE", path, {"takeback": True})
    except PeerError as e:
        if NOT_KNOWN in e.reason:
            return  # the request had not been carried out
        if e.status != 400:
            raise
        peer.call("DELETE", path)  # the member does not support `takeback`


def delnode_by_hand(node: str) -> str:
    """Return manual instructions for an entry that could not be rolled back."""
    return (
        f"run 'pvecm delnode {node}' on any member of the cluster ('is not a known host' there means that"
        " nothing was entered; if it has no quorum, start the other members first. Only if they are off and"
        " stay off, run 'pvecm expected 1' instead)"
    )


def put_back_by_hand(node: str, entry: Entry) -> str:
    addresses = ", ".join(f"ring{number}_addr: {address}" for number, address in node_links(entry).items())
    return (
        f"give '{node}' its entry back ({addresses}) in /etc/pve/corosync.conf on a member, and raise its"
        " config_version"
    )
