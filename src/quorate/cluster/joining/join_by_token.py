"""Join with a token: select a member to contact and this node's link addresses."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, Final

from quorate.base.errors import ClusterError
from quorate.cluster.joining.join import JoinRequest
from quorate.cluster.joining.join_token import JoinToken, JoinTokenError, MemberAddress, own_links
from quorate.cluster.joining.peer import Peer, PeerError
from quorate.cluster.requests import join_request
from quorate.corosync.conf_edit import Link
from quorate.node.host import Host
from quorate.node.net.addresses import parse_links

IDENTIFY_SECONDS: Final = 10.0
"""Timeout per member: an offline one may never respond, and the next is then tried."""
MakePeer = Callable[..., Peer]


def request_by_token(
    host: Host, token: JoinToken, params: Mapping[str, Any], address: str | None = None
) -> tuple[JoinRequest, Peer]:
    """Return the join request for a token, and the peer to contact. ``params`` go to `join_request`.

    Raises ClusterError.
    """
    peer = find_member(host, token, address)
    request = join_request(peer.host, params)
    return request if request.links else replace(request, links=links_for(host, token)), peer


def find_member(host: Host, token: JoinToken, address: str | None = None, make: MakePeer = Peer) -> Peer:
    """Return the first reachable member of the token's cluster; with ``address``, try only that one.

    Raises ClusterError.
    """
    if token.ends <= (now := host.clock.now()):
        until, today = (time.strftime("%Y-%m-%d %H:%M", time.localtime(when)) for when in (token.ends, now))
        raise ClusterError(
            f"the join token has ended: it was good until {until}, and this node's clock says {today}. If"
            " that is wrong run 'timedatectl set-ntp true'; else make another one with 'pvecm token create'"
            " on a member"
        )
    members = token.members
    if address is not None:
        members = tuple(each for each in members if each.address == address) or (
            MemberAddress(address=address),
        )
    refusals = []
    for member in members:
        peer = make(member.address, pin=member.pin, ca=token.ca)
        try:
            peer.identify(IDENTIFY_SECONDS)
        except PeerError as err:
            refusals.append(str(err))
            continue
        return peer
    raise ClusterError("\n".join(["no member of the join token answers:", *refusals]))


def links_for(host: Host, token: JoinToken) -> dict[int, Link]:
    """Return this node's link addresses; empty means use the host name's address. Raises ClusterError."""
    listed = host.run(["ip", "-json", "address", "show", "up", "scope", "global"]).stdout
    try:
        own = [
            f"{info['local']}/{info['prefixlen']}"
            for interface in parse_links(listed)
            for info in interface["addr_info"]
        ]
        return {number: Link(address) for number, address in own_links(token.links, own).items()}
    except JoinTokenError as err:
        raise ClusterError(str(err)) from err
    except (ValueError, KeyError) as err:
        raise ClusterError(f"unable to read this node's addresses: unexpected answer of 'ip': {err}") from err
