"""Loop devices that the kernel detaches once the last process has closed them. Everything raises OSError."""

from __future__ import annotations

import errno
import fcntl
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

ATTEMPTS: Final = 16
"""Other processes may take the free device first."""

_GET_STATUS: Final = 0x4C05
_CONFIGURE: Final = 0x4C0A
_GET_FREE: Final = 0x4C82
_AUTOCLEAR: Final = 4
_CONFIG: Final = struct.Struct("=I56xI240x")
"""``struct loop_config``: the file's descriptor, and the flags."""
_STATUS: Final = struct.Struct("=QQ216x")
"""``struct loop_info64``: the file's device and inode."""


@contextmanager
def attached(file: Path) -> Iterator[Path]:
    """Attach a loop device to the file. It outlives the block only if another process has it open."""
    with Path("/dev/loop-control").open("rb") as control, file.open("r+b") as backing:
        for _ in range(ATTEMPTS):
            path = Path(f"/dev/loop{fcntl.ioctl(control, _GET_FREE)}")
            with path.open("r+b", buffering=0) as device:
                try:
                    fcntl.ioctl(device, _CONFIGURE, _CONFIG.pack(backing.fileno(), _AUTOCLEAR))
                except OSError as err:
                    if err.errno != errno.EBUSY:
                        raise
                    continue
                yield path
                return
    raise OSError(errno.EBUSY, "no free loop device")


def is_backed_by(descriptor: int, file: Path) -> bool:
    """Return whether an open loop device is attached to this file."""
    status = file.stat()
    return _STATUS.unpack(fcntl.ioctl(descriptor, _GET_STATUS, bytes(_STATUS.size))) == (
        status.st_dev,
        status.st_ino,
    )
