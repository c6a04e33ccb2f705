"""How QEMU opens a volume: protocol, format, cache and AIO mode as options of ``-drive``. Pure."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from enum import Enum, auto
from typing import Final

from quorate.base.dataclass import dataclass

_BUFFERED: Final = {"none": "writeback", "directsync": "writethrough"}
"""For each mode with direct I/O, the one that is as durable without it."""


class Protocol(Enum):
    """QEMU's driver below the image format."""

    FILE = auto()
    DEVICE = auto()
    RBD = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeAccess:
    """``direct_io``: bypassing the page cache is a safe default."""

    protocol: Protocol = Protocol.FILE
    direct_io: bool = True
    has_checksums: bool = False
    """As on btrfs. If a guest changes a buffer during a direct write, that block cannot be read again."""


AccessOf = Callable[[str], VolumeAccess]
"""Returns the access for a volume ID."""


def plain_file(_volid: str) -> VolumeAccess:
    """The `AccessOf` for a node with directory storages only."""
    return VolumeAccess()


def escaped(value: str) -> str:
    """Escape an option's value: a comma is written twice."""
    return value.replace(",", ",,")


def protocol_options(access: VolumeAccess, prefix: str = "file") -> list[str]:
    """Name the driver of a device, so that QEMU refuses anything else at its path."""
    return [f"{prefix}.driver=host_device"] if access.protocol is Protocol.DEVICE else []


def cache_mode(access: VolumeAccess, options: Mapping[str, str]) -> str:
    """Return the cache mode for a disk with these options. ``aio=native`` needs direct I/O."""
    default = "none" if access.direct_io or options.get("aio") == "native" else "writeback"
    cache = options.get("cache") or default
    return _BUFFERED.get(cache, cache) if access.has_checksums else cache


def is_direct(cache: str | None) -> bool:
    """Return whether a cache mode bypasses the node's page cache."""
    return cache in _BUFFERED


def fallback_aio(access: VolumeAccess, cache: str | None) -> str:
    """Return the AIO mode for a drive on which io_uring is not safe. ``cache``: the one it is opened with."""
    return "native" if access.protocol is Protocol.DEVICE and is_direct(cache) else "threads"
