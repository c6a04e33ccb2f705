"""How QEMU opens a volume: protocol, format, cache and AIO mode as options of ``-drive``. Pure."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto

from quorate.base.dataclass import dataclass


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


def default_cache(access: VolumeAccess, aio: str | None) -> str:
    """Return the cache mode for a disk that sets none. ``aio``: the disk's; ``native`` needs direct I/O."""
    return "none" if access.direct_io or aio == "native" else "writeback"


def fallback_aio(access: VolumeAccess, cache: str | None) -> str:
    """Return the AIO mode for a drive on which io_uring is not safe. ``cache``: the one it is opened with."""
    return "native" if access.protocol is Protocol.DEVICE and cache in ("none", "directsync") else "threads"
