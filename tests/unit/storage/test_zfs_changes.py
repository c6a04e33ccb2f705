"""The changed blocks of a zvol are found in streams like those of ``zfs send``."""

import io
import struct
from types import SimpleNamespace

import pytest

from quorate.base.settings import Settings
from quorate.storage.backends.zfs import changes
from quorate.storage.backends.zfs.changes import Blocks, parse_blocks

MIB = 1 << 20


def record(kind, layout="", *values, payload=b""):
    return struct.pack(f"=II{layout}", kind, 0, *values).ljust(312, b"\0") + payload


def write(number, offset, length):
    return record(3, "Q8xQQ", number, offset, length, payload=b"\5" * length)


def free(number, offset, length):
    return record(4, "QQQ", number, offset, length)


STREAM = [
    record(0),
    record(1, "Q12xI", 1, 3, payload=bytes(8)),
    free(1, MIB, 2**64 - 1),
    write(1, 0, 512),
    write(1, 512, 512),
    free(1, 1024, 1024),
    write(2, 4096, 512),
    record(2),
    record(5),
]


def test_only_the_data_object_counts_and_neighbours_are_joined():
    blocks = parse_blocks(io.BytesIO(b"".join(STREAM)).read)
    assert blocks == Blocks(((0, 1024),), ((1024, 2048), (MIB, MIB + 2**64 - 1)))


@pytest.mark.parametrize("stream", [STREAM[:-1], [*STREAM[:3], STREAM[3][:-1]], [record(8), *STREAM]])
def test_short_or_unknown_stream_is_refused(stream):
    with pytest.raises(ValueError, match=r"incomplete|unknown type 8"):
        parse_blocks(io.BytesIO(b"".join(stream)).read)


def test_hole_counts_as_a_change_only_where_the_old_snapshot_had_data(tmp_path, monkeypatch):
    streams = {
        "z@a": Blocks(((0, 2 * MIB),), ()),
        "-i z@a z@b": Blocks(((5 * MIB, 6 * MIB),), ((MIB, 5 * MIB), (6 * MIB, 2**64))),
        "-i z@b z@c": Blocks((), ((MIB, 2**64),)),
    }
    monkeypatch.setattr(changes, "_read_stream", lambda arguments, *_: streams.pop(" ".join(arguments)))
    monkeypatch.setattr(changes, "_guid", lambda _dataset, name, _what: name)
    host = SimpleNamespace(settings=Settings(root=tmp_path))
    assert changes.changed_ranges(host, "z", "a", "b", "") == ((MIB, 2 * MIB), (5 * MIB, 6 * MIB))
    assert changes.changed_ranges(host, "z", "b", "c", "") == ((5 * MIB, 6 * MIB),)
    assert changes.data_ranges(host, "z", "c", "") == ((0, MIB),)
