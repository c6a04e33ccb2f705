"""Check that a new corosync.conf gives this node at least one address that it has.

`corosync -t` finds the node by its name and accepts any address. Corosync then starts and reaches no member.
"""

from __future__ import annotations

import socket
from collections.abc import Callable

from quorate.corosync.conf import ConfError, node_links, parse


def is_local(address: str) -> bool:
    """Return whether an IP address, or any address of a host name, is configured on this host."""
    try:
        candidates = socket.getaddrinfo(address, 0, type=socket.SOCK_DGRAM)
    except (OSError, ValueError):
        return False
    for family, kind, _, _, endpoint in candidates:
        try:
            with socket.socket(family, kind) as probe:
                probe.bind(endpoint)
        except OSError:
            continue
        return True
    return False


def address_refusal(
    new: bytes, current: bytes, node: str, is_local: Callable[[str], bool] = is_local
) -> str | None:
    """Return why ``node`` could not use ``new``, or None.

    Unchanged addresses are not checked: at boot the network may not be up yet.
    """
    addresses = _addresses(new, node)
    if not addresses or addresses == _addresses(current, node) or any(map(is_local, addresses)):
        return None
    return f"node '{node}' has none of the addresses that the file gives it ({', '.join(addresses)})"


def _addresses(text: bytes, node: str) -> list[str]:
    try:
        return sorted(node_links(parse(text).nodes.get(node, {})).values())
    except ConfError:
        return []
