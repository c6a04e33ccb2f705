"""The sparse stream format: round trips, a fixed example, and seeded fuzzing of the decoder."""

import io
import random
import struct
import zlib

import pytest

from quorate.storage.names import StorageError
from quorate.storage.transfer.sparse_stream import BLOCK, KEEPALIVE_BYTES, MAX_RECORD, Decoder, encode
from tests.support.seeds import seed_of_run

END = 0xFFFF_FFFF


def decode(stream):
    decoder = Decoder(io.BytesIO(stream).read)
    return decoder.size, decoder.length, list(decoder.records())


def handmade(size, length, records):
    """Build a stream with valid checksums from (offset, count, data), independently of the encoder."""
    covered = b"QSPARSE1" + struct.pack("<QQ", size, length)
    stream = covered + struct.pack("<I", zlib.crc32(covered))
    for offset, count, data in records:
        fields = struct.pack("<QI", offset, count)
        covered += fields + data
        stream += fields + struct.pack("<I", zlib.crc32(covered)) + data
    return stream


def random_file(rng):
    parts = (
        rng.choice([bytes, rng.randbytes])(rng.choice([1, 100, BLOCK, 9000])) for _ in range(rng.randrange(8))
    )
    return b"".join(parts)


def stream_of(content, piece=3 * BLOCK):
    pieces = ((offset, content[offset : offset + piece]) for offset in range(0, len(content), piece))
    return b"".join(encode(len(content), len(content), pieces))


def test_encoder_writes_the_documented_layout():
    stream = b"".join(encode(1 << 40, 9000, [(0, bytes(2 * BLOCK) + b"data")]))
    assert stream == handmade(1 << 40, 9000, [(2 * BLOCK, 4, b"data"), (9000, END, b"")])


def test_random_files_survive_a_round_trip():
    rng = random.Random(seed_of_run(1))
    for _ in range(300):
        content = random_file(rng)
        _, length, records = decode(stream_of(content))
        result = bytearray(length)
        for offset, data in records:
            assert any(data)
            result[offset : offset + len(data)] = data
        assert result == content


def test_long_run_of_allocated_zeros_produces_keepalive_records():
    records = decode(stream_of(bytes(2 * KEEPALIVE_BYTES), MAX_RECORD))[2]
    assert [data for _, data in records] == [b"", b""]


def test_every_truncation_and_every_flipped_bit_is_detected():
    stream = b"".join(encode(9000, 9000, [(0, b"first"), (BLOCK, b"second")]))
    for position in range(len(stream)):
        with pytest.raises(StorageError, match="incomplete stream"):
            decode(stream[:position])
        for bit in range(8):
            damaged = bytearray(stream)
            damaged[position] ^= 1 << bit
            with pytest.raises(StorageError):
                decode(damaged)


def test_missing_record_is_detected():
    chunks = list(encode(9000, 9000, [(0, b"first"), (BLOCK, b"second")]))
    for missing in (1, 2):
        with pytest.raises(StorageError, match="checksum mismatch"):
            decode(b"".join(chunks[:missing] + chunks[missing + 1 :]))


def test_fuzzed_streams_are_refused():
    rng = random.Random(seed_of_run(2))
    for _ in range(3000):
        stream = stream_of(random_file(rng))
        start = rng.choice([rng.randrange(44), rng.randrange(len(stream))])
        count = rng.choice([0, 1, 4, 16, BLOCK + 16])
        insert = rng.choice(
            [b"", rng.randbytes(count), bytes(count), b"\xff" * count, stream[28 : 28 + count]]
        )
        damaged = stream[:start] + insert + stream[start + rng.choice([0, count]) :]
        if damaged != stream:
            with pytest.raises(StorageError):
                decode(damaged)


def test_fuzzed_records_with_valid_checksums_stay_within_the_limits():
    rng = random.Random(seed_of_run(3))
    numbers = [0, 1, 8, 100, 108, 1 << 40, (1 << 63) - 1, 1 << 63, (1 << 64) - 1]
    outcomes = set()
    for _ in range(3000):
        length = rng.choice(numbers)
        records = [(rng.choice(numbers), count, bytes(count)) for count in rng.choices([0, 1, 8], k=2)]
        expected = (
            records[0][0] + records[0][1] <= records[1][0] <= length - records[1][1] and length < 1 << 63
        )
        try:
            decode(handmade(0, length, [*records, (length, END, b"")]))
        except StorageError:
            outcomes.add((expected, False))
        else:
            outcomes.add((expected, True))
    assert outcomes == {(True, True), (False, False)}


def test_oversized_record_is_refused_before_it_is_read():
    with pytest.raises(StorageError, match="invalid record"):
        decode(handmade(1 << 40, 1 << 40, [(0, MAX_RECORD + 1, b"")]))
