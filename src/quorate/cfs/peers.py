"""Tells nodes of Proxmox VE from quorate's by the version that each publishes."""

from __future__ import annotations

import json
from typing import Final

from quorate.cfs import products
from quorate.cfs.client import Cfs
from quorate.cfs.errors import CfsError
from quorate.cfs.products import SITES_FIELD, VERSION_KEY, Product, identify

PRODUCT_FIELD: Final = products.PRODUCT_FIELD
SPARES_FIELD: Final = "quorate-spares-containers"
"""Published by the nodes whose migrations kill no container during a drain: those after 0.4."""
TOKEN_HASHES_FIELD: Final = "quorate-token-hashes"
"""Published by the nodes that verify an API token by the hash of its secret: those after 0.5."""
BOOT_FIELD: Final = "quorate-boot"
"""The boot ID. Published by the nodes that take part in a shutdown of the cluster: those after 0.5."""
NETWORKS_FIELD: Final = "quorate-networks"
"""Published by the nodes that provide VNets: those after 0.5."""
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
    return _has_field(cfs.status_get(VERSION_KEY, node) or b"", SPARES_FIELD)


def nodes_without_token_hashes(cfs: Cfs, *, include_unknown: bool) -> list[str]:
    """Return the members that do not publish `TOKEN_HASHES_FIELD`. Raises CfsError.

    ``include_unknown``: also those whose version is not known, as after a restart while they were offline.
    """
    if not (members := cfs.member_products()):
        return []
    versions = cfs.status_of_all(VERSION_KEY)
    return sorted(
        node
        for node in members
        if (include_unknown or node in versions)
        and not _has_field(versions.get(node, b""), TOKEN_HASHES_FIELD)
    )


def nodes_without_sites(cfs: Cfs) -> list[str]:
    """Return the members that may start a guest that another site owns, or whose version is unknown."""
    versions = cfs.status_of_all(VERSION_KEY)
    return sorted(
        node for node in cfs.members().nodes if not _has_field(versions.get(node, b""), SITES_FIELD)
    )


def nodes_without_sdn(cfs: Cfs) -> list[str]:
    """Return the members that are known to run a quorate without `NETWORKS_FIELD`. Raises CfsError."""
    if not (members := cfs.members().nodes):
        return []
    return sorted(
        node
        for node, version in cfs.status_of_all(VERSION_KEY).items()
        if node in members and identify(version) is Product.QUORATE
        if not _has_field(version, NETWORKS_FIELD)
    )


def boot_ids(cfs: Cfs) -> dict[str, str]:
    """Return what the nodes have last published in `BOOT_FIELD`. Raises CfsError."""
    return {
        node: str(json.loads(version.rstrip(b"\0"))[BOOT_FIELD])
        for node, version in cfs.status_of_all(VERSION_KEY).items()
        if version.startswith(b"{") and _has_field(version, BOOT_FIELD)
    }


def _has_field(version: bytes, name: str) -> bool:
    try:
        return name in json.loads(version.rstrip(b"\0"))
    except (ValueError, TypeError):
        return False
