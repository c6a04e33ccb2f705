"""Tells nodes of Proxmox VE from quorate's by the version that each publishes."""

from __future__ import annotations

import json
from functools import lru_cache
from typing import Final

from quorate.cfs.client import Cfs, CfsError
from quorate.cfs.state import VERSION_KEY

PRODUCT_FIELD: Final = "quorate"
"""Of the published version: quorate's own. The other fields imitate Proxmox VE's."""
SPARES_FIELD: Final = "quorate-spares-containers"
"""Published by the nodes whose migrations kill no container during a drain: those after 0.4."""
NO_LIVE_MIGRATION: Final = "a running VM cannot move between quorate and Proxmox VE"
_BUILDS_WITHOUT_FIELD: Final = ("fe753b2355636412", "ad99ab19ad8f989a", "70dd5065c786e69a")
"""The ``repoid`` of 0.1.0, 0.3.0 and 0.4.0."""


def proxmox_nodes(cfs: Cfs) -> set[str]:
    """Return the nodes that are known to run Proxmox VE; none if pmxcfs cannot tell.

    That includes an offline node, unless the local pmxcfs has started since it left. A node that is
    missing here may still run Proxmox VE, so a migration asks the node itself.
    """
    try:
        return {node for node, value in cfs.status_of_all(VERSION_KEY).items() if _is_proxmox(value)}
    except CfsError:
        return set()


def spares_containers(cfs: Cfs, node: str) -> bool:
    """Return whether the node is known to publish `SPARES_FIELD`. Raises CfsError."""
    try:
        return SPARES_FIELD in json.loads((cfs.status_get(VERSION_KEY, node) or b"").rstrip(b"\0"))
    except (ValueError, TypeError):
        return False


@lru_cache(maxsize=64)
def _is_proxmox(value: bytes) -> bool:
    try:
        version = json.loads(value.rstrip(b"\0"))
        return version["repoid"] not in _BUILDS_WITHOUT_FIELD and PRODUCT_FIELD not in version
    except (ValueError, TypeError, KeyError):
        return False
