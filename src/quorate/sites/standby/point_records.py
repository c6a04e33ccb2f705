"""``sites/points/LINK.json``: a guest's recovery points. It outlives the guest until their data is gone."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import field
from typing import Any, Final

from quorate.base.dataclass import dataclass
from quorate.cfs.client import Cfs
from quorate.cfs.errors import CfsError
from quorate.cfs.records import ClusterRecord, DamagedRecordError
from quorate.config.maintenance.fields import VERSION, without_version
from quorate.sites.standby.copy import Copy

DIRECTORY: Final = "sites/points"
SNAPSHOT_PREFIX: Final = "__site_"


@dataclass(frozen=True, slots=True, kw_only=True)
class Point:
    taken: int
    """Unique among the guest's points. The retention goes by it, since the other site has no say in it."""
    copy: Copy
    node: str
    duplicates: Mapping[str, str] = field(default_factory=dict)
    """By disk number: the copies of the volumes that have no snapshots."""
    is_complete: bool = False
    """False while it is being taken or deleted."""
    is_temporary: bool = False
    """It exists only for a rehearsal."""
    held_until: int = 0
    rewind: str = ""
    """The ID of the guest's return to older data, which it precedes. The retention leaves it alone."""

    @property
    def time(self) -> int:
        """The moment of the guest that it has, by which users name it."""
        return int(self.copy.time)

    @property
    def snapshot(self) -> str:
        return f"{SNAPSHOT_PREFIX}{self.taken}__"


@dataclass(frozen=True, slots=True)
class Points:
    vmid: int
    guest: str
    """Its identity, which outlasts the link."""
    points: tuple[Point, ...] = ()

    def usable(self) -> list[Point]:
        """Return them oldest first."""
        return [point for point in self.points if point.is_complete and not point.is_temporary]


def read_points(cfs: Cfs, link_id: str) -> Points | None:
    """Raises CfsError."""
    record = ClusterRecord(cfs, f"{DIRECTORY}/{link_id}.json")
    try:
        return record.read(_parse)
    except DamagedRecordError as err:
        raise CfsError(f"'/etc/pve/{record.path}', which lists recovery points, is damaged ({err})") from err


def usable_points(cfs: Cfs, link_id: str) -> list[Point]:
    return points.usable() if (points := read_points(cfs, link_id)) else []


def write_points(cfs: Cfs, link_id: str, points: Points) -> None:
    """Each description is stored once, since it seldom changes. Raises CfsError."""
    record = ClusterRecord(cfs, f"{DIRECTORY}/{link_id}.json")
    descriptions, entries = list[object](), []
    for point in points.points:
        copy = point.copy.to_json()
        if copy["description"] not in descriptions:
            descriptions.append(copy["description"])
        copy["description"] = descriptions.index(copy["description"])
        entries.append({name: getattr(point, name) for name in _PLAIN} | {"copy": copy})
    values = {"vmid": points.vmid, "guest": points.guest, "descriptions": descriptions, "points": entries}
    record.write(json.dumps({"version": VERSION, **values}).encode() + b"\n") if entries else record.remove()


def recorded_links(cfs: Cfs) -> list[str]:
    return sorted(path.stem for path in cfs.root.glob(f"{DIRECTORY}/*.json"))


_PLAIN: Final = ("taken", "node", "duplicates", "is_complete", "is_temporary", "held_until", "rewind")


def _parse(values: Any) -> Points:
    stored = without_version(values)

    def parse_point(entry: Any) -> Point:
        copy = {**entry["copy"], "description": stored["descriptions"][entry["copy"]["description"]]}
        return Point(copy=Copy.from_json(copy), **{name: entry[name] for name in _PLAIN})

    return Points(int(stored["vmid"]), str(stored["guest"]), tuple(map(parse_point, stored["points"])))
