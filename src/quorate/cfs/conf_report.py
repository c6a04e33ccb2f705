"""What each node tells the others of its corosync.conf, as a value like those of pvestatd."""

from __future__ import annotations

import json
from dataclasses import asdict, fields
from typing import Final

from quorate.base.dataclass import dataclass

KEY: Final = "corosync-conf"
"""Originals keep what comes under this key, and tell nothing themselves."""


@dataclass(frozen=True, slots=True)
class Report:
    """What a node tells the others of its corosync.conf; texts by `mark_of`."""

    has: str = ""
    runs: str = ""
    confirmed: str = ""
    undone: str = ""
    needed: str = ""
    """Names of the members without which ``has`` is not confirmed."""
    refuses: str = ""
    reason: str = ""
    watchdog: str = ""
    """Not empty while a change is tried on a node whose HA watchdog is armed."""

    def to_json(self) -> bytes:
        return json.dumps({key: value for key, value in asdict(self).items() if value}).encode()

    @classmethod
    def from_json(cls, text: bytes) -> Report | None:
        """None for what is none. Keys of later versions are left out."""
        try:
            found = json.loads(text.rstrip(b"\0"))
        except ValueError:
            return None
        if not isinstance(found, dict):
            return None
        known = {each.name for each in fields(cls)}
        return cls(**{key: str(value) for key, value in found.items() if key in known})
