"""The list at the start of a replication stream. Real streams are read in the ZFS lab."""

import struct
from contextlib import suppress

from hypothesis import given, strategies as st

from quorate.storage.backends.zfs.stream_header import Contents, parse_contents


def text(value):
    return struct.pack(">I", len(value)) + value.encode() + bytes(-len(value) % 4)


def nvlist(values):
    pairs = b""
    for name, value in values.items():
        kind, data = (
            (19, nvlist(value))
            if isinstance(value, dict)
            else (8, struct.pack(">Q", value))
            if isinstance(value, int)
            else (9, text(value))
        )
        body = text(name) + struct.pack(">II", kind, 1) + data
        pairs += struct.pack(">II", len(body) + 8, 0) + body
    return struct.pack(">II", 0, 1) + pairs + bytes(8)


SYSTEM = {"name": "tank/a", "props": {"refquota": 1 << 26}, "snaps": {"jan": 7, "feb": (1 << 64) - 1}}
HEADER = b"\1\1\0\0" + nvlist({"tosnap": "feb", "fss": {"0x1": SYSTEM}})


def test_snapshots_and_quota_are_read():
    assert parse_contents(HEADER) == Contents({"jan": "7", "feb": str((1 << 64) - 1)}, 1 << 26)


@given(st.integers(0, len(HEADER)), st.binary(max_size=8), st.booleans())
def test_damaged_header_is_read_or_refused(position, damage, is_cut):
    with suppress(ValueError):
        rest = b"" if is_cut else HEADER[position + len(damage) :]
        assert isinstance(parse_contents(HEADER[:position] + damage + rest), Contents)
