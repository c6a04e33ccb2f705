"""What ``ip -json address show`` lists. Pure."""

from __future__ import annotations

import json
from typing import Any


def parse_links(text: str) -> list[dict[str, Any]]:
    """Interfaces in the program's own words, with the addresses that were asked for in ``addr_info``.

    What its filters leave out are empty objects. Raises ValueError.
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
