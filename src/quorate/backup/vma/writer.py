"""Turns disks into a VMA archive. Returns buffers for the caller to write, without copying the data."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import Final

from quorate.backup.vma import layout
from quorate.backup.vma.layout import BLOCK, CLUSTER, FULL_MASK, Header, VmaError

FILLED_SLOTS: Final = 58
"""As the original writes them, for readers that expect no more."""
MAX_EMPTY_EXTENTS: Final = 2048
"""In one list of buffers: 1 MiB, for 7 GiB of zeros."""

_ZEROS: Final = bytes(BLOCK)

Buffers = list[bytes | bytearray | memoryview]


class VmaWriter:
    """Call `begin`, then `add` or `add_zeros` for all of each device in ascending order, then `finish`."""

    def __init__(self, header: Header) -> None:
        self._header = header
        self._positions = dict.fromkeys(header.devices, 0)
        self._slots: list[int] = []
        """The slots of the unfinished extent; between calls only clusters without data."""
        self._has_extent = False
        self.zero_bytes = 0
        """How much of the devices was not stored."""

    def begin(self) -> Buffers:
        """Return the header. Raises VmaError if it exceeds the format's limits."""
        header = self._header
        if len(header.configs) > layout.MAX_CONFIGS:
            raise VmaError(f"an archive holds at most {layout.MAX_CONFIGS} configuration files")
        data = bytearray(layout.BLOBS_OFFSET + 1)

        def blob(content: bytes, name: str) -> int:
            if len(content) > layout.MAX_BLOB:
                raise VmaError(
                    f"'{name}' has {len(content)} bytes, but an archive holds at most {layout.MAX_BLOB}"
                    " for each configuration file: shorten it"
                )
            pointer = len(data) - layout.BLOBS_OFFSET
            data.extend(len(content).to_bytes(2, "little") + content)
            return pointer

        for index, (name, content) in enumerate(header.configs.items()):
            struct.pack_into(">I", data, layout.NAMES_OFFSET + 4 * index, blob(f"{name}\0".encode(), name))
            struct.pack_into(">I", data, layout.CONTENTS_OFFSET + 4 * index, blob(content, name))
        for number, (name, size) in header.devices.items():
            assert 1 <= number <= layout.MAX_DEVICES
            if not 0 < size <= layout.MAX_DEVICE_SIZE or size % layout.SECTOR:
                raise VmaError(f"'{name}' has {size} bytes: an archive holds whole sectors, up to 256 TiB")
            offset = layout.DEVICES_OFFSET + layout.DEVICE.size * number
            layout.DEVICE.pack_into(data, offset, blob(f"{name}\0".encode(), name), size)
        used = len(data) - layout.BLOBS_OFFSET
        data.extend(bytes(-len(data) % layout.SECTOR))
        identity = (layout.MAGIC, layout.VERSION, header.uuid, header.ctime)
        layout.HEAD.pack_into(data, 0, *identity, b"", layout.BLOBS_OFFSET, used, len(data))
        data[layout.HEAD_MD5] = layout.checksum(data)
        return [data]

    def add(self, device: int, offset: int, data: memoryview) -> Buffers:
        """Add whole clusters, or the device's last part. Write the result before changing ``data``."""
        slot = self._advance(device, offset, len(data))
        output: Buffers = []
        pieces: Buffers = []
        blocks = 0
        for start in range(0, len(data), CLUSTER):
            cluster = data[start : start + CLUSTER]
            mask = _mask_of(cluster)
            stored = [cluster] if mask == FULL_MASK else _stored_blocks(cluster, mask)
            size = len(cluster) if mask == FULL_MASK else sum(map(len, stored))
            self.zero_bytes += len(cluster) - size
            pieces += [*stored, bytes(-size % BLOCK)] if size % BLOCK else stored
            blocks += mask.bit_count()
            self._slots.append(mask << layout.MASK_SHIFT | slot)
            slot += 1
            if len(self._slots) == FILLED_SLOTS:
                output += [self._extent(blocks), *pieces]
                pieces, blocks = [], 0
        return [*output, self._extent(blocks), *pieces] if blocks else output

    def add_zeros(self, device: int, offset: int, length: int) -> Iterator[Buffers]:
        """Like `add`, for a range of any length that is known to be zeros."""
        slot = self._advance(device, offset, length)
        end = slot - (-length // CLUSTER)
        self.zero_bytes += length
        extents: list[bytearray] = []
        while slot < end:
            last = min(end, slot + FILLED_SLOTS - len(self._slots))
            self._slots += range(slot, last)
            slot = last
            if len(self._slots) == FILLED_SLOTS:
                extents.append(self._extent(0))
            if extents and (slot == end or len(extents) == MAX_EMPTY_EXTENTS):
                yield [b"".join(extents)]
                extents = []

    def finish(self) -> Buffers:
        """Return the rest of the archive. Raises VmaError if a device is incomplete."""
        for number, (name, size) in self._header.devices.items():
            if self._positions[number] != size:
                raise VmaError(f"only {self._positions[number]} of the {size} bytes of '{name}' were read")
        return [self._extent(0)] if self._slots or not self._has_extent else []

    def _advance(self, device: int, offset: int, length: int) -> int:
        """Return the slot of the range's first cluster, without a mask."""
        name, size = self._header.devices[device]
        if offset != self._positions[device] or offset % CLUSTER or offset + length > size:
            raise VmaError(f"{length} bytes at {offset} do not continue '{name}'")
        self._positions[device] += length
        return device << layout.DEVICE_SHIFT | offset // CLUSTER

    def _extent(self, blocks: int) -> bytearray:
        head = bytearray(layout.EXTENT_HEAD.pack(layout.EXTENT_MAGIC, blocks, self._header.uuid, b""))
        head += layout.EXTENT_SLOTS.pack(*self._slots, *[0] * (layout.SLOTS - len(self._slots)))
        head[layout.EXTENT_MD5] = layout.checksum(head)
        self._slots, self._has_extent = [], True
        return head


def _mask_of(cluster: memoryview) -> int:
    """Return a bit for each block that is not all zeros."""
    if len(cluster) == CLUSTER and (all(cluster[::BLOCK]) or all(cluster[BLOCK - 1 :: BLOCK])):
        return FULL_MASK
    mask = 0
    for index, start in enumerate(range(0, len(cluster), BLOCK)):
        if not _ZEROS.startswith(cluster[start : start + BLOCK]):
            mask |= 1 << index
    return mask


def _stored_blocks(cluster: memoryview, mask: int) -> Buffers:
    return [cluster[start:end] for start, end in layout.runs_of(mask)]
