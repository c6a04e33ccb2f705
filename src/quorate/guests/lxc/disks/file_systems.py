"""The file system on a container's raw volume: identifying, creating, checking and growing it.

New ones are ext4 with multiple-mount protection (MMP): while one is mounted, the kernel keeps changing a
counter in it, and no other node mounts it. All functions raise StorageError.
"""

from __future__ import annotations

import os
import struct
from pathlib import Path
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.storage.names import StorageError
from quorate.storage.tools import run_tool

EXT4: Final = "ext4"
WITHOUT_RECOVERY: Final = {EXT4: ("noload",), "xfs": ("norecovery", "nouuid")}
"""By type, the options for a read-only device, on which the journal cannot be replayed."""

_MAGIC: Final = ((EXT4, 0x438, b"\x53\xef"), ("xfs", 0, b"XFSB"), ("btrfs", 0x10040, b"_BHRfS_M"))
_SUPERBLOCK: Final = struct.Struct("<24xI68xI260xQ")
"""Of ext4: the logarithm of the block size, the incompatible features, the number of the MMP block."""
_MMP_FEATURE: Final = 0x100
_MMP: Final = struct.Struct("<4xI8x64s")
_MMP_CLEAN: Final = 0xFF4D4D50
_FSCK_CORRECTED: Final = (0, 1, 2)


@dataclass(frozen=True, slots=True)
class FileSystem:
    kind: str | None
    """None if it is not one that containers' volumes can have."""
    last_user: str | None = None
    """The host that has it mounted, or that did not unmount it, according to MMP."""


def identify(device: Path, what: str) -> FileSystem:
    """Read the superblock. ``what``: begins the error message."""
    try:
        with device.open("rb", buffering=0) as file:
            fd = file.fileno()
            kind = next((name for name, at, magic in _MAGIC if os.pread(fd, len(magic), at) == magic), None)
            return FileSystem(kind, _last_user(fd) if kind == EXT4 else None)
    except OSError as err:
        raise StorageError(f"{what}: unable to read '{device}': {err.strerror}") from err


def create(device: Path, owner: tuple[int, int], what: str) -> None:
    """Create ext4 on a new volume, which reads as zeros. ``owner``: UID and GID of its root directory."""
    extended = f"root_owner={owner[0]}:{owner[1]},nodiscard,assume_storage_prezeroed=1"
    run_tool(["mkfs.ext4", "-q", "-F", "-O", "mmp", "-E", extended, "--", str(device)], what, timeout=None)


def clear_mount_protection(device: Path, what: str) -> None:
    """Mark a file system that is certainly not mounted as such, which saves the next mount a long wait."""
    if identify(device, what).last_user is not None:
        run_tool(["tune2fs", "-f", "-E", "clear_mmp", "--", str(device)], what)


def check(device: Path, what: str, *, force: bool, repair_all: bool = False) -> str:
    """Run e2fsck on an unmounted file system and return its report. Fails if errors remain.

    ``force``: also if it is marked clean. ``repair_all``: also make the repairs that can lose files.
    """
    require_ext4(device, what)
    flags = ["-y" if repair_all else "-p", *(["-f"] if force else [])]
    return run_tool(["e2fsck", *flags, "--", str(device)], what, timeout=None, accept=_FSCK_CORRECTED).stdout


def grow(device: Path, what: str, *, is_checked: bool = True) -> None:
    """Grow an unmounted file system to the size of its device. It must be checked, or known to be clean."""
    require_ext4(device, what)
    run_tool(["resize2fs", *["-f"] * (not is_checked), "--", str(device)], what, timeout=None)


def require_ext4(device: Path, what: str) -> None:
    """Refuse any other file system."""
    if (kind := identify(device, what).kind) != EXT4:
        raise StorageError(f"{what}: it has {kind or 'no known file system'}, and only ext4 is supported")


def _last_user(fd: int) -> str | None:
    header = os.pread(fd, _SUPERBLOCK.size, 1024).ljust(_SUPERBLOCK.size, b"\0")
    shift, features, block = _SUPERBLOCK.unpack(header)
    if not features & _MMP_FEATURE or shift > 6 or block >= 1 << 40:
        return None
    counter, name = _MMP.unpack(os.pread(fd, _MMP.size, block << (10 + shift)).ljust(_MMP.size, b"\0"))
    text = name.partition(b"\0")[0].decode("ascii", "replace")
    return None if counter == _MMP_CLEAN else "".join(filter(str.isprintable, text))
