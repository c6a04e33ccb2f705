"""How a container's user and group IDs map to those of the node. Pure. Errors are ValueError."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from itertools import combinations
from typing import Final, NamedTuple

from quorate.base.dataclass import dataclass
from quorate.config.keyvalue import KeyValues
from quorate.guests.lxc.config.options import is_unprivileged, raw_entries

FIRST_HOST_ID: Final = 100_000
ID_COUNT: Final = 65_536
RAW_KEYS: Final = ("lxc.idmap", "lxc.id_map")
PASSTHROUGH: Final = "passthrough"

_ID_LIMIT: Final = (1 << 32) - 1


class IdRange(NamedTuple):
    """``length`` IDs of users (``kind`` u) or groups (g)."""

    kind: str
    inside: int
    host: int
    length: int

    def to_text(self, separator: str = " ") -> str:
        return separator.join(map(str, self))


@dataclass(frozen=True, slots=True)
class IdMap:
    """Without ranges, the container has no user namespace and its IDs are the node's."""

    ranges: tuple[IdRange, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.ranges)

    @property
    def root(self) -> tuple[int, int]:
        """The node's UID and GID of the container's root."""
        return self.host_id("u", 0), self.host_id("g", 0)

    def host_id(self, kind: str, inside: int) -> int:
        """Return the node's ID for a user (``kind`` u) or group (g) of the container."""
        if not self.ranges:
            return inside
        for entry in self.ranges:
            if entry.kind == kind and entry.inside <= inside < entry.inside + entry.length:
                return entry.host + inside - entry.inside
        raise ValueError(f"the container's ID map has no {kind}id {inside}")

    def usernsexec(self) -> list[str]:
        """Return the prefix of a command that is to run as the container's root; empty without a map."""
        maps = (word for entry in self.ranges for word in ("-m", entry.to_text(":")))
        return ["lxc-usernsexec", *maps, "--"] if self.ranges else []

    def kernel_text(self, kind: str) -> str:
        """Return the content for /proc/PID/uid_map (``kind`` u) or gid_map (g)."""
        return "".join(f"{r.inside} {r.host} {r.length}\n" for r in self.ranges if r.kind == kind)

    def not_delegated(self, kind: str, subordinate_ids: str) -> list[IdRange]:
        """Return the ranges that the text of /etc/subuid (``kind`` u) or subgid does not give to root."""
        lines = re.findall(r"(?m)^(?:root|0):([0-9]+):([0-9]+)\s*$", subordinate_ids)
        granted = sorted((int(first), int(first) + int(length)) for first, length in lines)

        def is_covered(entry: IdRange) -> bool:
            reached = entry.host
            for first, end in granted:
                if first <= reached < end:
                    reached = end
            return reached >= entry.host + entry.length or (entry.host, entry.length) == (0, 1)

        return [entry for entry in self.ranges if entry.kind == kind and not is_covered(entry)]


DEFAULT: Final = IdMap(tuple(IdRange(kind, 0, FIRST_HOST_ID, ID_COUNT) for kind in "ug"))
"""Of an unprivileged container without raw ``lxc.idmap`` lines."""


def id_map(section: KeyValues) -> IdMap:
    """Return the map of a config section. Raw ``lxc.idmap`` lines replace the default one."""
    ranges: list[IdRange] = []
    for key, value in raw_entries(section):
        if key in RAW_KEYS:
            ranges = [*ranges, *_ranges(value.split(), f"{key}: {value}")] if value else []
    if not ranges:
        return DEFAULT if is_unprivileged(section.values) else IdMap()
    _check_overlaps(ranges, "lxc.idmap")
    mapping = IdMap(tuple(ranges))
    _ = mapping.root
    return mapping


def parse_mount_idmap(text: str) -> list[IdRange]:
    """Parse a mount point's ``idmap``. ``host`` is the ID on disk; the list is empty for ``passthrough``."""
    if text == PASSTHROUGH:
        return []
    ranges = [entry for part in text.split(";") for entry in _ranges(part.split(":"), f"idmap={part}")]
    _check_overlaps(ranges, "idmap")
    return ranges


def mount_ranges(text: str, container: IdMap) -> IdMap:
    """Return the map of the user namespace for an ID-mapped mount with the ``idmap`` value ``text``.

    In the result, ``inside`` is the ID on disk and ``host`` the node's ID that the mount shows instead.
    IDs that the value does not name keep their usual meaning, unless it uses them on disk.
    """
    wanted = parse_mount_idmap(text)
    if not wanted:
        return container
    result: list[IdRange] = []
    for own in container.ranges:
        shift, taken = own.host - own.inside, []
        for entry in (entry for entry in wanted if entry.kind == own.kind):
            first = max(entry.inside, own.inside)
            end = min(entry.inside + entry.length, own.inside + own.length)
            if first < end:
                result.append(
                    IdRange(own.kind, entry.host + first - entry.inside, first + shift, end - first)
                )
                taken.append((first + shift, end + shift))
            taken.append((entry.host, entry.host + entry.length))
        gaps = _gaps(own.host, own.host + own.length, taken)
        result += (IdRange(own.kind, first, first, end - first) for first, end in gaps)
    return IdMap(tuple(result))


def _gaps(first: int, end: int, taken: Iterable[tuple[int, int]]) -> Iterator[tuple[int, int]]:
    for start, stop in sorted(taken):
        if first < min(start, end):
            yield first, min(start, end)
        first = max(first, stop)
    if first < end:
        yield first, end


def _ranges(fields: list[str], source: str) -> list[IdRange]:
    if not re.fullmatch(r"[ugb]( [0-9]{1,10}){3}", " ".join(fields)):
        raise ValueError(f"'{source}' must be u or g, the first ID inside, the first ID outside, and a count")
    inside, host, length = map(int, fields[1:])
    if length == 0 or max(inside, host) + length > _ID_LIMIT:
        raise ValueError(f"'{source}' is empty or exceeds the highest ID")
    return [IdRange(kind, inside, host, length) for kind in ("ug" if fields[0] == "b" else fields[0])]


def _check_overlaps(ranges: list[IdRange], name: str) -> None:
    for one, other in combinations(ranges, 2):
        for side, a, b in (("inside", one.inside, other.inside), ("outside", one.host, other.host)):
            if one.kind == other.kind and a < b + other.length and b < a + one.length:
                raise ValueError(
                    f"{name}: '{one.to_text()}' and '{other.to_text()}' overlap {side} the container"
                )
