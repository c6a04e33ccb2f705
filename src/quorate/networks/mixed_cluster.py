"""Finds the members that cannot provide a network: those with an older quorate, or with Proxmox VE."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from quorate.cfs.client import Cfs
from quorate.cfs.peers import nodes_without_sdn, proxmox_nodes
from quorate.cfs.products import Product
from quorate.cfs.sdn.store import SdnStore
from quorate.config.sdn.model import SdnConfig

OLDER: Final = "it runs an older version of quorate, which has no VNets"
PROXMOX: Final = "it runs Proxmox VE, which cannot be a gateway"
MAX_NAMED: Final = 10
"""VNets in one message."""


def unfit_nodes(cfs: Cfs) -> dict[str, str]:
    """Return the members that cannot be in a private network, with the reason. Raises CfsError."""
    proxmox = (node for node in proxmox_nodes(cfs) if node in cfs.members().nodes)
    return dict.fromkeys(proxmox, PROXMOX) | dict.fromkeys(nodes_without_sdn(cfs), OLDER)


def creation_blockers(cfs: Cfs) -> list[str]:
    """List the members that forbid any new VNet, also one that leaves them out. Raises CfsError.

    They authorize a NIC on it as on a bridge of their own, and the guest could then migrate into the VNet.
    """
    risk = "would let users connect guests to a new VNet without its permissions"
    blockers = [
        f"node '{node}' runs an older version of quorate, which {risk}: update it first"
        for node in nodes_without_sdn(cfs)
    ]
    if not SdnStore(cfs).running().vnets:  # otherwise all members were checked then, or at their join
        members = cfs.members().nodes
        blockers += [
            f"node '{node}' is offline, and may run an older version of quorate, which {risk}: start or"
            " remove it first"
            for node, product in sorted(cfs.member_products().items())
            if product is Product.UNKNOWN and node in members and not members[node].online
        ]
    return blockers


def missing_vnets(
    config: SdnConfig, unfit: dict[str, str], vnets: Collection[str] | None = None
) -> dict[str, str]:
    """Return a message for each unfit node that is to have one of ``vnets``, by default of all."""
    messages = {}
    for node, reason in sorted(unfit.items()):
        names = [
            f"'{name}'"
            for name in sorted(config.vnets)
            if (vnets is None or name in vnets) and (reason == OLDER or config.is_managed(name))
            if (zone := config.zone_of(name)) and zone.is_on(node)
        ]
        if names:
            messages[node] = (
                f"node '{node}' cannot provide {', '.join(names[:MAX_NAMED])}, since {reason}:"
                f" {'update' if reason == OLDER else 'convert'} it, or leave it out of the zone's 'nodes'"
            )
    return messages
