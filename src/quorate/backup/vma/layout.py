"""Constants, limits and the header's content, shared by the VMA writer and reader."""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Mapping
from typing import Final, NamedTuple

from quorate.backup.errors import BackupError
from quorate.base.dataclass import dataclass

MAGIC: Final = b"VMA\0"
EXTENT_MAGIC: Final = b"VMAE"
VERSION: Final = 1
SECTOR: Final = 512
BLOCK: Final = 4096
BLOCKS: Final = 16
CLUSTER: Final = BLOCKS * BLOCK
FULL_MASK: Final = (1 << BLOCKS) - 1

HEAD: Final = struct.Struct(">4sI16sq16sIII")
"""Magic, version, UUID, time, MD5, offset and used size of the blob area, size of the whole header."""
HEAD_MD5: Final = slice(32, 48)
NAMES_OFFSET: Final = 2044
CONTENTS_OFFSET: Final = 3068
DEVICES_OFFSET: Final = 4096
DEVICE: Final = struct.Struct(">I4xQ16x")
BLOBS_OFFSET: Final = 12288

SLOTS: Final = 59
EXTENT_HEAD: Final = struct.Struct(">4s2xH16s16s")
"""Magic, number of data blocks, UUID, MD5."""
EXTENT_MD5: Final = slice(24, 40)
EXTENT_SLOTS: Final = struct.Struct(f">{SLOTS}Q")
"""Each: the mask of stored blocks (16 bits), zero (8), the device (8), the cluster (32)."""
EXTENT_SIZE: Final = 512
MASK_SHIFT: Final = 48
DEVICE_SHIFT: Final = 32

MAX_CONFIGS: Final = 256
MAX_DEVICES: Final = 254
MAX_BLOB: Final = 65535
MAX_DEVICE_SIZE: Final = CLUSTER << 32
"""256 TiB: cluster numbers have 32 bits."""
MAX_HEADER_SIZE: Final = 20 << 20
"""Room for the most and largest configuration files that the format can hold."""


class VmaError(BackupError):
    """An archive is damaged or incomplete, or cannot hold what it should."""


class Device(NamedTuple):
    name: str
    size: int

    @property
    def clusters(self) -> int:
        return -(-self.size // CLUSTER)


@dataclass(frozen=True, slots=True, kw_only=True)
class Header:
    """The names in an archive that was read are arbitrary printable text: never use them as paths."""

    uuid: bytes
    ctime: int
    configs: Mapping[str, bytes]
    """Configuration files by name."""
    devices: Mapping[int, Device]
    """By number, from 1."""


def checksum(data: bytes | bytearray) -> bytes:
    """Return the MD5 that detects damage to a header; the disks' data has none."""
    return hashlib.md5(data, usedforsecurity=False).digest()


def runs_of(mask: int) -> list[tuple[int, int]]:
    """Return the byte ranges within a cluster that a slot's mask marks as stored."""
    runs = []
    while mask:
        lowest = mask & -mask
        above = (mask + lowest) & ~mask  # the carry stops at the first clear bit
        runs.append(((lowest.bit_length() - 1) * BLOCK, (above.bit_length() - 1) * BLOCK))
        mask &= -above
    return runs
