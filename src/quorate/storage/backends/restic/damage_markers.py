"""Marks a damaged repository with a tiny snapshot, so that the damage stays with that copy. Pure.

The cluster's record knows only an address, at which another copy may be mounted for the next maintenance.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

TAG: Final = "quorate-damage"
_CLEARS: Final = "clears="
"""Before a marker's ID. An append-only repository cannot forget the marker."""


class Markers(NamedTuple):
    """Snapshot IDs."""

    active: Sequence[str] = ()
    snapshots: Sequence[str] = ()
    """Also those that are cleared, and those that clear others."""


def parse_markers(snapshots: Iterable[Mapping[str, Any]]) -> Markers:
    """A marker that ``restic copy`` has brought describes another repository."""
    own = {
        each["id"]: [tag.removeprefix(_CLEARS) for tag in each["tags"] if tag.startswith(_CLEARS)]
        for each in snapshots
        if TAG in (each.get("tags") or ()) and not each.get("original")
    }
    cleared = {marker for markers in own.values() for marker in markers}
    return Markers([key for key, clears in own.items() if not clears and key not in cleared], [*own])


def marker_arguments(token: str, clears: Iterable[str] = ()) -> list[str]:
    """``token``: random. Also pass it as the content, which then shares no damaged pack."""
    return [
        *("backup", "--quiet", "--force", "--stdin", f"--stdin-filename=damage-{token}"),
        "--time=2000-01-01 00:00:00",  # `latest` and `forget --keep-within` must go by the backups
        *(f"--host={TAG}-{token}", f"--tag={TAG}", *(f"--tag={_CLEARS}{each}" for each in clears)),
    ]
