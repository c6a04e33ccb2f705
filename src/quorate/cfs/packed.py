"""Compressed JSON as a status value. Pure."""

from __future__ import annotations

import base64
import json
import zlib
from typing import Any, Final

HEALTH_KEY: Final = "kv/health"
"""A node's health report, which has its ``time``."""
FACTS_KEY: Final = "kv/health-facts"
"""What a node's health daemon has found out for the others."""
MAX_VALUE: Final = 32_768
"""Bytes that pmxcfs accepts."""


def pack(values: object) -> bytes:
    """Encode as NUL-terminated text, which is what all other status values are."""
    return base64.b64encode(zlib.compress(json.dumps(values, separators=(",", ":")).encode())) + b"\0"


def unpack(value: bytes) -> Any:
    """Raises ValueError."""
    try:
        return json.loads(zlib.decompress(base64.b64decode(value.rstrip(b"\0"))))
    except zlib.error as err:
        raise ValueError(str(err)) from err
