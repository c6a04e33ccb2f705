"""Parses what the other site sends. Nothing of it is trusted. Pure; parsers raise ValueError.

The framing is that of replication within a cluster. A message names a link and disk numbers, and never a
volume or a path.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import field, fields
from typing import Any, Final

from quorate.base.dataclass import dataclass
from quorate.config.sites.ownership import Report, Role
from quorate.config.sites.records import DEFAULT_MAX_LOSS, JOB
from quorate.sites.errors import one_line
from quorate.storage.replicas import clusters
from quorate.storage.replicas.clusters import Ranges

MAX_FIELDS: Final = 16 << 20
"""Bytes of JSON in one message."""
MAX_GUESTS: Final = 1000
"""That are linked to one site."""
MAX_NOTES: Final = 20
BLOCK: Final = 4096
"""The unit in which a changed cluster is sent."""
_TOKEN: Final = re.compile(r"[0-9a-f]{32}")
_STATE: Final = re.compile(rf"{JOB}\.[0-9a-f]{{32}}")


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerView:
    """What a site says about one guest besides its `Report`. Ages are seconds, since clocks differ."""

    vmid: int = 0
    is_sending: bool = False
    should_start: bool = False
    """With a grant: the guest was running."""
    is_live: bool = False
    """With a request: it is for the running guest."""
    max_loss: int = DEFAULT_MAX_LOSS
    problem: str = ""
    refusal: str = ""
    """An owner: why the last move has failed. It does not concern the standby's health."""
    state: str = ""
    """An owner: the last one that it has sent. A standby: the one that its disks have."""
    age: int = -1
    """Since when the owner's guest may differ from that state; -1 if unknown."""
    is_offline: bool = False
    """The guest's node at that site does not report."""
    points: int = 0
    oldest_point: int = 0
    rehearsed: int = 0
    rewound: int = 0
    """The point from before the guest's recent return to older data. All three are times by the standby's
    clock, so that both sites show the same; 0 if there is none."""
    rehearsal_error: str = ""
    dropped: list[str] = field(default_factory=list)
    blockers: list[str] = field(default_factory=list)
    """Why the standby would not start."""


def parse_report(values: object) -> Report:
    given = mapping(values)
    tokens: dict[str, Any] = {
        key: token(given.get(key), optional=True) for key in ("claim", "quote", "grant")
    }
    numbers: dict[str, Any] = {
        key: natural(given.get(key), 1 << 53) for key in ("attempt", "request", "settled")
    }
    return Report(role=Role(given.get("role", "")), **tokens, **numbers)


def parse_view(values: object) -> PeerView:
    """Keys that a later version has added are ignored."""
    given, default, known = mapping(values), PeerView(), dict[str, Any]()
    for name in (each.name for each in fields(PeerView) if each.name in given):
        if type(value := given[name]) is not type(getattr(default, name)):
            raise ValueError(f"'{name}' has the wrong type")
        if isinstance(value, str):
            value = state(value) if name == "state" and value else one_line(value)
        elif isinstance(value, list):
            value = notes(value)
        elif not -1 <= value < 1 << 40:
            raise ValueError(f"'{name}' is out of range")
        known[name] = value
    return PeerView(**known)


def encode(message: Report | PeerView) -> dict[str, object]:
    """A view leaves its defaults out."""
    values = {each.name: getattr(message, each.name) for each in fields(message)}
    if isinstance(message, Report):
        return values
    return {name: value for name, value in values.items() if value != getattr(_DEFAULT_VIEW, name)}


def mapping(value: object, limit: int = MAX_GUESTS) -> Mapping[str, Any]:
    if not isinstance(value, dict) or len(value) > limit:
        raise ValueError(f"expected an object with at most {limit} keys")
    return value


def natural(value: object, maximum: int) -> int:
    if type(value) is not int or not 0 <= value <= maximum:
        raise ValueError(f"expected a number from 0 to {maximum}")
    return value


def token(value: object, *, optional: bool = False) -> str:
    if not isinstance(value, str) or not (_TOKEN.fullmatch(value) or (optional and not value)):
        raise ValueError("expected 32 hexadecimal digits")
    return value


def is_state(value: object) -> bool:
    return isinstance(value, str) and _STATE.fullmatch(value) is not None


def state(value: object) -> str:
    if not is_state(value):
        raise ValueError("expected the name of a state")
    return str(value)


def notes(value: object) -> list[str]:
    if not isinstance(value, list):
        raise ValueError("expected a list")
    return [one_line(each)[:200] for each in value[:MAX_NOTES] if isinstance(each, str)]


def ranges_within(value: object, size: int) -> Ranges:
    """Return the part of a list of clusters that a disk of this size has."""
    if not isinstance(value, list) or len(value) > 4 * clusters.MAX_RANGES:
        raise ValueError("invalid list of clusters")
    end = clusters.round_up(size)
    return tuple((low, min(high, end)) for low, high in clusters.decode_ranges(value) if low < min(high, end))


_DEFAULT_VIEW: Final = PeerView()
