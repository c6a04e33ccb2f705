"""Reads the list of snapshots and properties at the start of a ``zfs send -R`` stream. No I/O.

The list is an nvlist in XDR encoding. ZFS's tools print it only as part of a whole stream.
"""

from __future__ import annotations

import struct
from typing import Final, NamedTuple

MAX_DEPTH: Final = 8
"""Maximum nesting of lists; ZFS writes five levels."""

_XDR: Final = 1
_UINT64, _NVLIST = 8, 19


class Contents(NamedTuple):
    """``snapshots``: the GUID of each that the sender has. ``refquota``: 0 for none."""

    snapshots: dict[str, str]
    refquota: int


def parse_contents(payload: bytes) -> Contents:
    """Describe the stream's top dataset. Raises ValueError."""
    try:
        if payload[0] != _XDR:
            raise ValueError("its header is not in XDR encoding")
        systems = [_as_list(each) for each in _as_list(_read_list(payload, 4, 0).get("fss", {})).values()]
    except (struct.error, IndexError):
        raise ValueError("its header is incomplete") from None
    if not systems:
        raise ValueError("its header lists no dataset")
    quota = _as_list(systems[0].get("props", {})).get("refquota", 0)
    snapshots = {name: str(guid) for name, guid in _as_list(systems[0].get("snaps", {})).items()}
    return Contents(snapshots, quota if isinstance(quota, int) else 0)


def _read_list(data: bytes, start: int, depth: int) -> dict[str, object]:
    """Return the numbers and lists in a list; other values are left out."""
    if depth > MAX_DEPTH:
        raise ValueError("its header is nested too deeply")
    values: dict[str, object] = {}
    position = start + 8  # after the version and the flags
    while size := struct.unpack_from(">I", data, position)[0]:
        (length,) = struct.unpack_from(">I", data, position + 8)
        name = data[position + 12 : position + 12 + length].decode("utf-8", "replace")
        after = position + 12 + length + -length % 4
        if not after + 8 <= position + size <= len(data):
            raise ValueError("its header has an entry of an impossible size")
        kind = struct.unpack_from(">I", data, after)[0]
        if kind == _UINT64:
            values[name] = struct.unpack_from(">Q", data, after + 8)[0]
        elif kind == _NVLIST:
            values[name] = _read_list(data[after + 8 : position + size], 0, depth + 1)
        position += size
    return values


def _as_list(value: object) -> dict[str, object]:
    if not isinstance(value, dict):
        raise ValueError("its header has a number in place of a list")
    return value
