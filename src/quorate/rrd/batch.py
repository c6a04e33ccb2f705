"""The usage of many guests in one status value, and which guests have to be in it. Pure.

A batch has a line ``KEY VALUE`` for each guest: the key without ``rrd/``, and the value without its NUL.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from quorate.rrd.layout import GUEST

KEY: Final = "guest-usage"
MAX_BYTES: Final = 32768
"""The limit of a status value."""
REFRESH_SECONDS: Final = 100.0
"""An unchanged value is repeated after this. Graphs have a gap after 120 s, and it expires after 300 s."""

Usage = tuple[str, bytes]
"""A key, and a value with its NUL."""


def pack(values: Iterable[Usage]) -> Iterator[bytes]:
    batch = bytearray()
    for key, value in values:
        line = b"%b %b\n" % (key.encode(), value.rstrip(b"\0"))
        if len(batch) + len(line) > MAX_BYTES:
            yield bytes(batch)
            batch.clear()
        batch += line
    if batch:
        yield bytes(batch)


def unpack(batch: bytes) -> Iterator[tuple[bytes, bytes]]:
    for line in batch.split(b"\n")[:-1]:
        key, _, value = line.partition(b" ")
        yield key, value + b"\0"


class Sent:
    """Remembers what the other nodes have."""

    def __init__(self) -> None:
        self._values: dict[str, list[bytes]] = {}
        self._audience: object = None
        self._refreshed = 0.0

    def changed(self, values: Iterable[Usage], audience: object, now: float) -> list[Usage]:
        """Return those that differ in more than their time. A new ``audience`` gets all of them."""
        if audience != self._audience or now - self._refreshed >= REFRESH_SECONDS:
            self._values, self._audience, self._refreshed = {}, audience, now
        before, self._values, changed = self._values, {}, []
        for key, value in values:
            columns = self._values[key] = value.split(b":", len(GUEST.live) + 1)
            del columns[len(GUEST.live)]
            if columns != before.get(key):
                changed.append((key, value))
        return changed

    def forget(self) -> None:
        self._audience = None
