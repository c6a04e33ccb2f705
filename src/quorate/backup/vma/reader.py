"""Reads a VMA archive from a stream, and refuses one that is damaged, incomplete or beyond the limits.

Memory is bounded whatever the input: the header, one extent, and `MAX_PARTIAL_PAGES`. Everything raises
VmaError. The format has no checksum of the data; the stream must report a decompressor's failure at its end.
"""

from __future__ import annotations

import mmap
import struct
from collections.abc import Iterator
from typing import Final, NamedTuple, Protocol

from quorate.backup.vma import layout
from quorate.backup.vma.layout import BLOCK, CLUSTER, FULL_MASK, Device, Header, VmaError

PAGE: Final = 4096
"""Clusters in a page of the record of those that were seen."""
MAX_PARTIAL_PAGES: Final = 131072
"""About 80 MB, for 32 TiB of disks in any order. An archive in ascending order needs one."""
MAX_TOTAL_SIZE: Final = layout.MAX_DEVICE_SIZE
"""Limit on the combined size of all devices."""
MAX_UNUSED_EXTENTS: Final = 1024
"""Extents without any slot make no progress. Real archives have at most one."""
MAX_NAME: Final = 255

_FULL_PAGE: Final = (1 << PAGE) - 1
_ADDRESS: Final = (1 << 40) - 1
_CLUSTER_NUMBER: Final = (1 << layout.DEVICE_SHIFT) - 1
_TRUNCATED: Final = "the archive is truncated"


class Stream(Protocol):
    def readinto(self, buffer: memoryview, /) -> int:
        """Fill the buffer, or a part of it; return 0 only at the end."""


class Piece(NamedTuple):
    """Stored data of a device. All that no piece covers is zeros."""

    device: int
    offset: int
    data: memoryview


class Extent(NamedTuple):
    pieces: list[Piece]
    """Valid only until the next extent is read."""
    covered: int
    """Bytes of the devices that it accounts for, zeros included."""


def verify(stream: Stream) -> Header:
    """Read a whole archive, and return its header if its structure is intact and complete."""
    header = read_header(stream)
    for _ in read_extents(stream, header):
        pass
    return header


def read_header(stream: Stream) -> Header:
    """Read the header from the start of a stream."""
    data = bytearray(layout.HEAD.size)
    count = _fill(stream, memoryview(data))
    magic, version, uuid, ctime, md5, blobs_offset, blobs_size, size = layout.HEAD.unpack(data)
    if count == 0:
        raise VmaError("not a vma file - it is empty")
    if magic != layout.MAGIC:
        raise VmaError("not a vma file - wrong magic number")
    if count < len(data):
        raise VmaError(f"{_TRUNCATED} in its header")
    if version != layout.VERSION:
        raise VmaError(f"wrong vma version {version}")
    if not layout.BLOBS_OFFSET <= size <= layout.MAX_HEADER_SIZE:
        raise VmaError(f"wrong vma header size {size} (at most {layout.MAX_HEADER_SIZE} bytes)")
    data += bytes(size - count)
    if _fill(stream, memoryview(data)[count:]) < size - count:
        raise VmaError(f"{_TRUNCATED} in its header")
    data[layout.HEAD_MD5] = bytes(len(md5))
    if layout.checksum(data) != md5:
        raise VmaError("wrong vma header checksum")
    if blobs_size and not layout.BLOBS_OFFSET <= blobs_offset <= size - blobs_size:
        raise VmaError("wrong vma header: the blob area is outside of it")
    blobs = bytes(data[blobs_offset : blobs_offset + blobs_size])
    return Header(uuid=uuid, ctime=ctime, configs=_configs(data, blobs), devices=_devices(data, blobs))


def read_extents(stream: Stream, header: Header) -> Iterator[Extent]:
    """Yield the extents that follow the header. The archive is complete only if this ends without error."""
    head = bytearray(layout.EXTENT_SIZE)
    buffer = memoryview(mmap.mmap(-1, layout.SLOTS * CLUSTER, mmap.MAP_PRIVATE))  # aligned for O_DIRECT
    seen, unused = _Seen(header), 0
    while count := _fill(stream, memoryview(head)):
        if count < len(head):
            raise VmaError(f"{_TRUNCATED}: short vma extent")
        magic, blocks, uuid, md5 = layout.EXTENT_HEAD.unpack_from(head)
        head[layout.EXTENT_MD5] = bytes(len(md5))
        if magic != layout.EXTENT_MAGIC:
            raise VmaError("wrong vma extent magic number")
        if layout.checksum(head) != md5:
            raise VmaError("wrong vma extent header checksum")
        if uuid != header.uuid:
            raise VmaError("wrong vma extent uuid")
        slots = layout.EXTENT_SLOTS.unpack_from(head, layout.EXTENT_HEAD.size)
        covered = seen.add(slots)
        stored = [slot for slot in slots if slot >> layout.MASK_SHIFT and _device_of(slot)]
        if sum((slot >> layout.MASK_SHIFT).bit_count() for slot in stored) != blocks:
            raise VmaError("wrong vma extent: its block count does not match its masks")
        if (unused := unused + (not covered)) > MAX_UNUSED_EXTENTS:
            raise VmaError(f"the archive has more than {MAX_UNUSED_EXTENTS} empty extents")
        if _fill(stream, buffer[: blocks * BLOCK]) < blocks * BLOCK:
            raise VmaError(f"{_TRUNCATED}: short vma extent")
        yield Extent(_pieces(header, stored, buffer), covered)
    seen.require_all()


class _Seen:
    """The clusters that have appeared: for each device, a bit set for each page that has any."""

    def __init__(self, header: Header) -> None:
        self._devices = header.devices
        self._pages: dict[int, dict[int, int]] = {number: {} for number in header.devices}
        self._partial = 0

    def add(self, slots: tuple[int, ...]) -> int:
        """Record an extent's slots; return how many bytes they cover."""
        first = end = covered = 0
        for slot in slots:
            if (address := slot & _ADDRESS) != end or not address & _CLUSTER_NUMBER:
                covered += self._add_run(first, end - first)
                first = address
            end = address + 1
        return covered + self._add_run(first, end - first)

    def require_all(self) -> None:
        for number, device in self._devices.items():
            for start in range(0, device.clusters, PAGE):
                bits = self._pages[number].get(start // PAGE, 0)
                missing = start + (~bits & (bits + 1)).bit_length() - 1
                if missing < min(start + PAGE, device.clusters):
                    raise VmaError(
                        f"detected missing cluster {missing} for stream {device.name}: {_TRUNCATED}"
                    )

    def _add_run(self, address: int, count: int) -> int:
        number, first = _device_of(address), address & _CLUSTER_NUMBER
        if number == 0:
            return 0
        if (device := self._devices.get(number)) is None:
            raise VmaError(f"wrong vma extent: no such device {number}")
        if first + count > device.clusters:
            raise VmaError(f"wrong vma extent: data beyond the end of stream {device.name}")
        pages, cluster = self._pages[number], first
        while cluster < first + count:
            page, bit = divmod(cluster, PAGE)
            length = min(first + count - cluster, PAGE - bit)
            old, added = pages.get(page, 0), (1 << length) - 1 << bit
            if twice := old & added:
                duplicate = page * PAGE + (twice & -twice).bit_length() - 1
                raise VmaError(f"found duplicated cluster {duplicate} for stream {device.name}")
            is_full = old | added == _FULL_PAGE
            pages[page] = _FULL_PAGE if is_full else old | added  # full pages share one object
            self._partial += (old == 0) - is_full
            cluster += length
        if self._partial > MAX_PARTIAL_PAGES:
            raise VmaError("the clusters of the archive are too scattered to be checked")
        return min((first + count) * CLUSTER, device.size) - first * CLUSTER


def _device_of(slot: int) -> int:
    return slot >> layout.DEVICE_SHIFT & 0xFF


def _pieces(header: Header, slots: list[int], data: memoryview) -> list[Piece]:
    """Return the data of an extent, with neighbouring blocks merged."""
    runs: list[list[int]] = []
    for slot in slots:
        device, base, mask = _device_of(slot), (slot & _CLUSTER_NUMBER) * CLUSTER, slot >> layout.MASK_SHIFT
        for start, end in [(0, CLUSTER)] if mask == FULL_MASK else layout.runs_of(mask):
            if runs and runs[-1][2] == base + start and runs[-1][0] == device:
                runs[-1][2] = base + end
            else:
                runs.append([device, base + start, base + end])
    pieces, position = [], 0
    for device, start, end in runs:
        name, size = header.devices[device]
        if end - BLOCK >= size:
            raise VmaError(f"wrong vma extent: data beyond the end of stream {name}")
        pieces.append(Piece(device, start, data[position : position + min(end, size) - start]))
        position += end - start
    return pieces


def _configs(data: bytearray, blobs: bytes) -> dict[str, bytes]:
    names = struct.unpack_from(f">{layout.MAX_CONFIGS}I", data, layout.NAMES_OFFSET)
    contents = struct.unpack_from(f">{layout.MAX_CONFIGS}I", data, layout.CONTENTS_OFFSET)
    configs = {}
    for name_pointer, content_pointer in zip(names, contents, strict=True):
        if name_pointer:
            if (name := _name(blobs, name_pointer)) in configs:
                raise VmaError(f"wrong vma header: two files are named '{name}'")
            configs[name] = _blob(blobs, content_pointer)
    return configs


def _devices(data: bytearray, blobs: bytes) -> dict[int, Device]:
    devices: dict[int, Device] = {}
    for number in range(1, layout.MAX_DEVICES + 2):
        pointer, size = layout.DEVICE.unpack_from(data, layout.DEVICES_OFFSET + layout.DEVICE.size * number)
        if size:
            name = _name(blobs, pointer)
            if name == "vmstate":
                raise VmaError("the archive holds a VM's memory ('vmstate'), which is not supported")
            if any(device.name == name for device in devices.values()):
                raise VmaError(f"wrong vma header: two devices are named '{name}'")
            devices[number] = Device(name, size)
    if sum(device.size for device in devices.values()) > MAX_TOTAL_SIZE:
        raise VmaError(f"the disks of the archive exceed the limit of {MAX_TOTAL_SIZE >> 40} TiB")
    return devices


def _blob(blobs: bytes, pointer: int) -> bytes:
    end = pointer + 2 + int.from_bytes(blobs[pointer : pointer + 2], "little")
    if pointer == 0 or end > len(blobs):
        raise VmaError("wrong vma header: a pointer is outside of the blob area")
    return blobs[pointer + 2 : end]


def _name(blobs: bytes, pointer: int) -> str:
    blob = _blob(blobs, pointer)
    name = blob[:-1].decode(errors="surrogateescape")
    if not (blob.endswith(b"\0") and 0 < len(name) <= MAX_NAME and name.isprintable()):
        raise VmaError("wrong vma header: a name is empty, too long or not printable")
    return name


def _fill(stream: Stream, buffer: memoryview) -> int:
    done = 0
    while done < len(buffer) and (count := stream.readinto(buffer[done:])):
        done += count
    return done
