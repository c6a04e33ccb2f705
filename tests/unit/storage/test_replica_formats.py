"""The cluster sets, journal and record of replication by dirty bitmaps."""

from __future__ import annotations

import io
import json
import random

import pytest

from quorate.storage.names import StorageError
from quorate.storage.replicas import clusters, files
from quorate.storage.replicas.clusters import CLUSTER
from quorate.storage.replicas.journal import (
    Change,
    DamagedJournalError,
    decode_journal,
    encode_change,
    encode_end,
    encode_start,
)
from quorate.storage.replicas.local import NbdImage
from quorate.storage.replicas.record import Entry, Pending, Record, decode_record, encode_record
from quorate.storage.replicas.store import Store, write_record

CHANGES = [Change(0, 0, 3, b"abc"), Change(1, CLUSTER, 1 << 40)]
JOURNAL = encode_start("100-0.a") + b"".join(map(encode_change, CHANGES)) + encode_end(2)
VERSION_1 = (
    b'{"version":1,"volumes":{"thin:vm-100-disk-0":{"states":{"100-0.a":[1,2]},"complete":true,"written":false,'
    b'"stamp":""}},"pending":{"state":"100-0.a","volumes":["thin:vm-100-disk-0"]}}\n'
)
RECORD = Record(
    volumes={"thin:vm-100-disk-0": Entry(states={"100-0.a": ((CLUSTER, 3 * CLUSTER),)}, written=False)},
    pending=Pending(state="100-0.a", volumes=("thin:vm-100-disk-0",)),
)


def ranges_of(numbers):
    return clusters.covering((number * CLUSTER, number * CLUSTER + 1) for number in sorted(numbers))


def test_cluster_sets_agree_with_sets_of_numbers():
    generator = random.Random(1)
    for _ in range(300):
        left, right = ({*generator.sample(range(20), generator.randrange(20))} for _ in range(2))
        a, b = ranges_of(left), ranges_of(right)
        assert clusters.union(a, b) == ranges_of(left | right)
        assert clusters.intersection(a, b) == ranges_of(left & right)
        assert clusters.difference(a, b) == ranges_of(left - right)
        assert clusters.decode_ranges(clusters.encode_ranges(a)) == a
        assert clusters.union(*clusters.batches(a, 3 * CLUSTER)) == a


def test_too_many_ranges_are_joined_across_their_smallest_gaps(monkeypatch):
    monkeypatch.setattr(clusters, "MAX_RANGES", 2)
    assert ranges_of([0, 2, 100]) == ((0, 3 * CLUSTER), (100 * CLUSTER, 101 * CLUSTER))


def test_journal_notices_every_truncation_and_flipped_bit():
    assert list(decode_journal(io.BytesIO(JOURNAL).read, "100-0.a", 2)) == CHANGES
    damaged = [JOURNAL[:length] for length in range(len(JOURNAL))]
    for bit in range(8 * len(JOURNAL)):
        damaged.append((int.from_bytes(JOURNAL) ^ 1 << bit).to_bytes(len(JOURNAL)))
    for data in damaged:
        with pytest.raises(DamagedJournalError):
            list(decode_journal(io.BytesIO(data).read, "100-0.a", 2))


def test_record_keeps_its_stored_format():
    assert decode_record(VERSION_1) == RECORD
    assert encode_record(RECORD) == VERSION_1


@pytest.mark.parametrize(
    "data",
    [b"", b"[]", b"\xff", VERSION_1[:-9], VERSION_1.replace(b"[1,2]", b"[-1,2]"), json.dumps({"version": 2})],
)
def test_damaged_or_newer_record_is_refused(data):
    with pytest.raises(ValueError):
        decode_record(data)


def test_missing_journal_makes_its_volumes_unusable_instead_of_torn(tmp_path):
    class Volumes:
        def size(self, volid):
            return CLUSTER

    store = Store(files.LocalDirectory(tmp_path / "100", tmp_path / "lock"), Volumes())
    write_record(store.directory, RECORD)
    with pytest.raises(StorageError, match=r"journal .* is damaged \(it is missing\)"), store.locked():
        pass
    with store.locked(), pytest.raises(StorageError, match="unfinished replica"):
        store.claim(RECORD.volumes)


def test_journal_leaves_a_reserve_on_its_file_system(tmp_path, monkeypatch):
    monkeypatch.setattr(files, "RESERVE", 1 << 60)
    monkeypatch.setattr(files, "RESERVE_DIVISOR", 1)
    journal = files.LocalDirectory(tmp_path, tmp_path / "lock").create("journal")
    with pytest.raises(StorageError, match="not enough space"):
        journal.write(bytes(files.CHECK_BYTES))
    journal.close()
    assert (tmp_path / "journal").stat().st_mode & 0o777 == 0o600


def test_zeros_on_a_thin_volume_are_written_only_where_a_discard_left_data():
    class ThinDevice:
        """Its chunks have two clusters, and it ignores the discard of part of one."""

        size = 6 * CLUSTER

        def __init__(self):
            self.content, self.zeroed = bytearray(b"\1" * self.size), []

        def trim(self, start, end):
            for chunk in range(start + -start % (2 * CLUSTER), end - 2 * CLUSTER + 1, 2 * CLUSTER):
                self.content[chunk : chunk + 2 * CLUSTER] = bytes(2 * CLUSTER)

        def read_into(self, buffer, requests):
            buffer[:] = b"".join(self.content[offset : offset + length] for offset, length in requests)

        def write_zeroes(self, start, end):
            self.zeroed.append((start, end))

    device = ThinDevice()
    NbdImage(device, lambda: clusters.whole(device.size), is_thin=True).zero(CLUSTER, 5 * CLUSTER)
    assert device.zeroed == [(CLUSTER, 2 * CLUSTER)]
