"""A stored secret is sent only to the server for which it was entered. Pure.

Otherwise a mistyped address would leak it, and so could a user who may change the address but not read it.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final
from urllib.parse import urlsplit

ENTER_AGAIN: Final = "the stored value is not sent to a new destination: enter it again, or delete it"


def server_of(address: str) -> str:
    """Return the host of a URL or an address, in a form that is equal for all its spellings."""
    text = address.strip().lower()
    if text.count(":") > 1 and "/" not in text and "[" not in text:
        return text  # an IPv6 address
    with suppress(ValueError):
        text = urlsplit(text if "://" in text else f"//{text}").hostname or text
    return text.removesuffix(".")
