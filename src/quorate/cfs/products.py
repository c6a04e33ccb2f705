"""Identifies the software of a node by the version that it publishes. Pure."""

from __future__ import annotations

import json
from enum import Enum, auto
from functools import lru_cache
from typing import Final

VERSION_KEY: Final = "kv/version-info"
"""Under which each node tells its version, as JSON (status 1.4)."""
PRODUCT_FIELD: Final = "quorate"
"""Of the published version: quorate's own. The other fields imitate Proxmox VE's."""
COMPANIONS_FIELD: Final = "quorate-companions"
"""Published by the nodes that read companion files: those after 0.4."""
HISTORY_FIELD: Final = "quorate-history"
"""Published by the nodes that keep a history of /etc/pve."""
_BUILDS_WITHOUT_FIELD: Final = ("fe753b2355636412", "ad99ab19ad8f989a", "70dd5065c786e69a")
"""The ``repoid`` of 0.1.0, 0.3.0 and 0.4.0."""


class Product(Enum):
    QUORATE = auto()
    OLD_QUORATE = auto()
    """Without `COMPANIONS_FIELD`."""
    PROXMOX = auto()
    UNKNOWN = auto()


@lru_cache(maxsize=64)
def identify(value: bytes) -> Product:
    try:
        version = json.loads(value.rstrip(b"\0"))
        if version["repoid"] not in _BUILDS_WITHOUT_FIELD and PRODUCT_FIELD not in version:
            return Product.PROXMOX
    except (ValueError, TypeError, KeyError):
        return Product.UNKNOWN
    return Product.QUORATE if COMPANIONS_FIELD in version else Product.OLD_QUORATE
