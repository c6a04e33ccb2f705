"""Parses the output of ``ip -json address show``. Pure."""

from __future__ import annotations

import json
from typing import Any


def parse_links(text: str) -> list[dict[str, Any]]:
    """Return the interfaces as ``ip`` reports them, with the matching addresses in ``addr_info``.

    Drops the empty objects that ``ip`` prints for filtered entries. Raises ValueError.
    """
    found = json.loads(text or "[]")
    try:
        return [
            {**link, "addr_info": [info for info in link.get("addr_info", ()) if "local" in info]}
            for link in found
            if link
        ]
    except (TypeError, AttributeError) as err:
        raise ValueError("unexpected answer of 'ip'") from err
