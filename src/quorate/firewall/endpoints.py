"""The addresses of servers in storage.cfg and other files. Pure."""

from __future__ import annotations

import re
from typing import Final

from quorate.schema.formats import is_ip

SERVER_KEYS: Final = ("server", "portal", "monhost")
_ENDPOINT: Final = re.compile(
    r"(?:v[12]:)?(?:\[([0-9A-Fa-f:.]+)\]|([^\s:\[\]/]+))(?::([0-9]{1,5}))?(?:/[0-9]+)?"
)


def split_endpoint(text: str) -> tuple[str, int | None]:
    """Split ``HOST[:PORT]``, also in Ceph's notation."""
    match = None if is_ip(text) else _ENDPOINT.fullmatch(text) or _ENDPOINT.fullmatch(text.strip("[]"))
    if match is None:
        return text, None
    return match[1] or match[2], min(int(match[3]), 65535) if match[3] else None
