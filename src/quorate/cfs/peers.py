"""Tells nodes of Proxmox VE from quorate's by the version that each publishes."""

from __future__ import annotations

import json
from typing import Final

from quorate.cfs import products
from quorate.cfs.client import Cfs, CfsError
from quorate.cfs.products import VERSION_KEY, Product, identify

PRODUCT_FIELD: Final = products.PRODUCT_FIELD
SPARES_FIELD: Final = "quorate-spares-containers"
"""Published by the nodes whose migrations kill no container during a drain: those after 0.4."""
NO_LIVE_MIGRATION: Final = "a running VM cannot move between quorate and Proxmox VE"


def proxmox_nodes(cfs: Cfs) -> set[str]:
    """Return the nodes that are known to run Proxmox VE; none if pmxcfs cannot tell.

    That includes an offline node, unless the local pmxcfs has started since it left. A node that is
    missing here may still run Proxmox VE, so a migration asks the node itself.
    """
    try:
        versions = cfs.status_of_all(VERSION_KEY)
        return {node for node, value in versions.items() if identify(value) is Product.PROXMOX}
    except CfsError:
        return set()


def spares_containers(cfs: Cfs, node: str) -> bool:
    """Return whether the node is known to publish `SPARES_FIELD`. Raises CfsError."""
    try:
        return SPARES_FIELD in json.loads((cfs.status_get(VERSION_KEY, node) or b"").rstrip(b"\0"))
    except (ValueError, TypeError):
        return False
