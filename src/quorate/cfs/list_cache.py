"""Keeps a large list of the daemon's until its change counter moves."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Generic, TypeVar
from weakref import WeakKeyDictionary

from quorate.ipc.shared import SharedClient

LARGE: Final = 200
"""A shorter list costs less than asking for the counters."""

T = TypeVar("T")


class GuestListCache(Generic[T]):
    """A replication run asks for the guests several times, which takes 30 ms each with 10,000 of them."""

    def __init__(self, read: Callable[[SharedClient], dict[int, T]]) -> None:
        self._read = read
        self._kept: WeakKeyDictionary[SharedClient, tuple[object, dict[int, T]]] = WeakKeyDictionary()

    def get(self, daemon: SharedClient) -> dict[int, T]:
        """Raises what the daemon's client does."""
        mark = None
        if (kept := self._kept.get(daemon)) is not None:
            changes = daemon.changes()
            if (mark := (changes.starttime, changes.vmlist)) == kept[0]:
                return dict(kept[1])
        guests = self._read(daemon)
        if len(guests) >= LARGE:
            self._kept[daemon] = mark, dict(guests)
        return guests
