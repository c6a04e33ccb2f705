"""The VMA format: the specification's example, round trips, every refusal, and a fuzzer."""

import hashlib
import io
import random
import struct
import tracemalloc

import pytest

from quorate.backup.vma import layout, reader
from quorate.backup.vma.layout import BLOCK, CLUSTER, Device, Header, VmaError
from quorate.backup.vma.reader import read_extents, read_header, verify
from quorate.backup.vma.writer import VmaWriter

UUID = bytes(range(16))
EXAMPLE = bytes(4096) + b"A" * 4096 + bytes(131072 - 8192) + b"B" * 512
HEADER_SIZE = 12800


def header_for(sizes, configs=None):
    devices = {n: Device(f"drive-scsi{n - 1}", size) for n, size in enumerate(sizes, 1)}
    configs = configs or {"qemu-server.conf": b"name: t\n"}
    return Header(uuid=UUID, ctime=1700000000, configs=configs, devices=devices)


def archive_of(disks, generator=None):
    """With a ``generator``, the disks are added in random portions, some as known zeros."""
    writer = VmaWriter(header_for(map(len, disks)))
    output = writer.begin()
    for number, disk in enumerate(disks, 1):
        offset = 0
        while offset < len(disk):
            part = disk[offset : offset + (generator.randint(1, 70) * CLUSTER if generator else len(disk))]
            if generator and part.count(0) == len(part):
                output += [b"".join(buffers) for buffers in writer.add_zeros(number, offset, len(part))]
            else:
                output += writer.add(number, offset, memoryview(part))
            offset += len(part)
    return b"".join([*output, *writer.finish()])


def extract(archive):
    stream = io.BytesIO(archive)
    header = read_header(stream)
    disks, covered = {number: bytearray(device.size) for number, device in header.devices.items()}, 0
    for extent in read_extents(stream, header):
        covered += extent.covered
        for device, offset, data in extent.pieces:
            assert offset + len(data) <= header.devices[device].size
            disks[device][offset : offset + len(data)] = data
    assert covered == sum(map(len, disks.values()))
    return list(disks.values())


def extent(*slots, data=b"", uuid=UUID, blocks=None):
    """``slots``: mask, device and cluster of each."""
    head = bytearray(
        struct.pack(">4s2xH16s16x", b"VMAE", len(data) // BLOCK if blocks is None else blocks, uuid)
    )
    head += b"".join(struct.pack(">HxBI", *slot) for slot in slots).ljust(59 * 8, b"\0")
    head[24:40] = hashlib.md5(head).digest()
    return bytes(head) + data


def resealed(archive):
    """Give the header and the first extent valid checksums again."""
    for start, end, md5 in ((0, HEADER_SIZE, 32), (HEADER_SIZE, HEADER_SIZE + 512, HEADER_SIZE + 24)):
        archive[md5 : md5 + 16] = bytes(16)
        archive[md5 : md5 + 16] = hashlib.md5(archive[start:end]).digest()
    return bytes(archive)


def test_example_of_the_specification_is_written_and_read_exactly():
    archive = archive_of([EXAMPLE])
    assert (len(archive), archive[32:48].hex()) == (21504, "920ebacbda46e96711917d18ad54f0f5")
    digest = "f4c424396fbd72b4e95ba9dcfac1efa2c9a98aa1cbcbd4512554c7fafb44b13b"
    assert hashlib.sha256(archive).hexdigest() == digest
    assert verify(io.BytesIO(archive)) == header_for([len(EXAMPLE)])
    assert extract(archive) == [EXAMPLE]


@pytest.mark.parametrize("seed", range(12))
def test_random_disks_survive_a_round_trip(seed):
    generator, disks = random.Random(seed), []
    for _ in range(seed % 4):
        disk = bytearray(generator.choice((512, 540672, 58 * CLUSTER, 200 * CLUSTER + 4608)))
        for _ in range(generator.randrange(12)):
            start = generator.randrange(len(disk))
            length = min(generator.choice((1, 5000, 300_000)), len(disk) - start)
            disk[start : start + length] = generator.randbytes(length)
        disks.append(bytes(disk))
    assert extract(archive_of(disks, generator)) == disks


def test_archive_without_disks_has_one_empty_extent():
    assert archive_of([])[HEADER_SIZE:] == extent()


def test_clusters_may_be_out_of_order_interleaved_and_fill_all_59_slots():
    head = bytes(VmaWriter(header_for([60 * CLUSTER, CLUSTER])).begin()[0])
    first = extent((0x8000, 1, 59), (0, 0, 7), (0b101, 2, 0), data=b"a" * BLOCK + b"b" * BLOCK + b"c" * BLOCK)
    one, two = extract(head + first + extent(*((0, 1, number) for number in reversed(range(59)))))
    assert one == (b"a" * BLOCK).rjust(60 * CLUSTER, b"\0")
    assert two == (b"b" * BLOCK + bytes(BLOCK) + b"c" * BLOCK).ljust(CLUSTER, b"\0")


@pytest.mark.parametrize(
    ("body", "message"),
    [
        (b"", "detected missing cluster 0 for stream drive-scsi0"),
        (extent((0, 1, 0), (0, 1, 2)), "detected missing cluster 1 for"),
        (
            extent((0, 1, 0), (0, 1, 1)) + extent((0, 1, 1)),
            "found duplicated cluster 1 for stream drive-scsi0",
        ),
        (extent((0, 1, 3)), "data beyond the end"),
        (extent((0b10, 1, 2), data=bytes(BLOCK)), "data beyond the end"),
        (extent((0, 2, 0)), "no such device 2"),
        (extent((0, 1, 0), uuid=bytes(16)), "wrong vma extent uuid"),
        (extent((0b11, 1, 0), data=bytes(BLOCK)), "block count"),
        (extent((1, 1, 0), blocks=1), "short vma extent"),
        (extent()[:-1], "short vma extent"),
        (extent()[:-1] + b"\1", "extent header checksum"),
        (bytes(512), "extent magic number"),
        (extent() * 1025, "more than 1024 empty extents"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_damaged_extents_are_refused(body, message):
    with pytest.raises(VmaError, match=message):
        verify(io.BytesIO(archive_of([EXAMPLE])[:HEADER_SIZE] + body))


@pytest.mark.parametrize(
    ("offset", "value", "message"),
    [
        (0, b"VMB", "not a vma file - wrong magic number"),
        (7, b"\2", "wrong vma version 2"),
        (56, b"\x7f", "wrong vma header size"),
        (48, b"\1", "blob area is outside"),
        (3068, b"\1", "pointer is outside"),
        (12291, b"\x1b", "not printable"),
        (12318, b"\x08\0vmstate\0", "'vmstate'"),
        (4096 + 32 + 8, b"\1", "exceed the limit of 256 TiB"),
        (4096 + 64, struct.pack(">I4xQ", 30, 512), "two devices are named"),
    ],
)
def test_headers_with_a_valid_checksum_but_impossible_content_are_refused(offset, value, message):
    archive = bytearray(archive_of([EXAMPLE]))
    archive[offset : offset + len(value)] = value
    with pytest.raises(VmaError, match=message):
        read_header(io.BytesIO(resealed(archive)))


def test_every_truncation_and_every_flipped_bit_outside_the_data_is_noticed():
    archive = archive_of([EXAMPLE])
    for position in (*range(64), *range(64, HEADER_SIZE + 512, 61), HEADER_SIZE, HEADER_SIZE + 511):
        flipped = bytearray(archive)
        flipped[position] ^= 1 << position % 8
        for damaged in (archive[:position], flipped):
            with pytest.raises(VmaError):
                verify(io.BytesIO(damaged))


def test_fuzzed_archives_with_valid_checksums_raise_nothing_but_vma_error():
    generator, archive, outcomes = random.Random(28), archive_of([EXAMPLE]), set()
    fields = [
        (0, 60),
        (2044, 2052),
        (3068, 3076),
        (4128, 4180),
        (12288, 12340),
        (12800, 12880),
        (13290, 13312),
    ]
    for _ in range(2500):
        mutated = bytearray(archive)
        for _ in range(generator.randint(1, 3)):
            position = generator.randrange(*generator.choice(fields))
            mutated[position] = generator.choice((0, 1, 2, 0xFF, generator.randrange(256)))
        stream = io.BytesIO(resealed(mutated))
        try:
            header = read_header(stream)
            for found in read_extents(stream, header):
                assert all(at + len(data) <= header.devices[device].size for device, at, data in found.pieces)
        except VmaError as err:
            outcomes.add(str(err).translate(dict.fromkeys(b"0123456789"))[:32])
    assert len(outcomes) >= 12


def test_scattered_clusters_of_a_huge_disk_are_refused_within_bounded_memory(monkeypatch):
    monkeypatch.setattr(reader, "MAX_PARTIAL_PAGES", 1000)
    head = bytes(VmaWriter(header_for([layout.MAX_DEVICE_SIZE])).begin()[0])
    body = b"".join(extent(*((0, 1, (n * 59 + i) * 4096 + 4095) for i in range(59))) for n in range(40))
    tracemalloc.start()
    try:
        with pytest.raises(VmaError, match="too scattered"):
            verify(io.BytesIO(head + body))
        assert tracemalloc.get_traced_memory()[1] < 10 << 20
    finally:
        tracemalloc.stop()


def test_writer_refuses_large_files_gaps_and_incomplete_disks():
    with pytest.raises(VmaError, match=r"'qemu-server.fw' has 65536 bytes"):
        VmaWriter(header_for([], {"qemu-server.fw": bytes(65536)})).begin()
    writer = VmaWriter(header_for([2 * CLUSTER]))
    with pytest.raises(VmaError, match="do not continue"):
        writer.add(1, CLUSTER, memoryview(bytes(CLUSTER)))
    with pytest.raises(VmaError, match="only 0 of the 131072 bytes"):
        writer.finish()
