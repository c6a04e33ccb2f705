"""Loop devices for raw images. All functions raise OSError.

An image gets one device per node, because two devices would each cache and write their own copy of the file
system's metadata. The device holds a lock on the image in the range that QEMU uses, which other nodes see on
a share. Device and lock are released with the last mount, also when a process is killed.
"""

from __future__ import annotations

import errno
import fcntl
import os
import struct
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from quorate.base.errors import QuorateError

_GET_STATUS, _SET_CAPACITY, _CONFIGURE, _GET_FREE = 0x4C05, 0x4C07, 0x4C0A, 0x4C82
_READ_ONLY, _AUTOCLEAR = 1, 4
_INFO: Final = struct.Struct("5Q4I64s64s32s2Q")
_CONFIG_SIZE: Final = 304
_FLOCK: Final = struct.Struct("hhqqi4x")
_LOCKED_BYTES: Final = (100, 200)
"""Start and length of the range in which QEMU keeps its image locks."""
_ATTEMPTS: Final = 100
"""Another process can take a free device before we configure it."""


class ImageBusyError(OSError, QuorateError):
    """Another node or program has locked the image."""


@contextmanager
def loop_device(
    image: Path, *, read_only: bool, is_lock_stale: Callable[[], bool] = lambda: False
) -> Iterator[Path]:
    """Yield the image's loop device, which stays attached after the block only if it was mounted.

    Callers must not attach one image concurrently. ``is_lock_stale``: asked if another node has the lock.
    """
    with ExitStack() as stack:
        device = _open_existing(image, stack)
        if device is None:
            backing = os.open(image, (os.O_RDONLY if read_only else os.O_RDWR) | os.O_CLOEXEC)
            stack.callback(os.close, backing)
            try:
                _lock(backing, read_only)
            except ImageBusyError:
                if not is_lock_stale():
                    raise
            device = _attach(backing, image, read_only, stack)
        yield device


def find_loop_device(image: Path) -> Path | None:
    """Return the device to which an image is attached on this node, if any."""
    with ExitStack() as stack:
        return _open_existing(image, stack)


def refresh_capacity(image: Path) -> None:
    """Make the image's loop device, if it has one, as large as the image now is."""
    with ExitStack() as stack:
        if (device := _open_existing(image, stack)) is not None:
            fcntl.ioctl(_open(device, stack), _SET_CAPACITY, 0)


def _open_existing(image: Path, stack: ExitStack) -> Path | None:
    """The device stays open on ``stack``, so that it is not detached meanwhile."""
    status, name = image.stat(), image.resolve().name
    for entry in Path("/sys/block").glob("loop*/loop/backing_file"):
        with suppress(OSError), ExitStack() as candidate:  # it may be detached at any moment
            # The directory in that path depends on the mount namespace of whoever attached it
            if Path(os.fsdecode(entry.read_bytes()).rstrip("\n")).name == name:
                device = Path("/dev", entry.parent.parent.name)
                info = _INFO.unpack(fcntl.ioctl(_open(device, candidate), _GET_STATUS, bytes(_INFO.size)))
                if (info[0], info[1], info[3]) == (status.st_dev, status.st_ino, 0):
                    stack.push(candidate.pop_all())
                    return device
    return None


def _lock(backing: int, read_only: bool) -> None:
    request = _FLOCK.pack(fcntl.F_RDLCK if read_only else fcntl.F_WRLCK, os.SEEK_SET, *_LOCKED_BYTES, 0)
    try:
        fcntl.fcntl(backing, fcntl.F_OFD_SETLK, request)
    except OSError as err:
        if err.errno in (errno.EAGAIN, errno.EACCES):
            raise ImageBusyError(errno.EBUSY, "another node or program has it open") from err
        if err.errno not in (errno.ENOLCK, errno.EOPNOTSUPP):  # a share without locks: ext4's MMP remains
            raise


def _attach(backing: int, image: Path, read_only: bool, stack: ExitStack) -> Path:
    flags = _AUTOCLEAR | (_READ_ONLY if read_only else 0)
    info = _INFO.pack(0, 0, 0, 0, 0, 0, 0, 0, flags, os.fsencode(image)[:63], b"", b"", 0, 0)
    config = (struct.pack("II", backing, 0) + info).ljust(_CONFIG_SIZE, b"\0")
    try:
        control = _open(Path("/dev/loop-control"), stack)
    except FileNotFoundError as err:
        raise OSError(errno.ENODEV, "this node has no loop devices: load the kernel module 'loop'") from err
    for _ in range(_ATTEMPTS):
        device = Path(f"/dev/loop{fcntl.ioctl(control, _GET_FREE)}")
        try:
            with ExitStack() as attempt:
                fcntl.ioctl(_open(device, attempt, os.O_RDWR), _CONFIGURE, config)
                stack.push(attempt.pop_all())
        except OSError as err:
            if err.errno not in (errno.EBUSY, errno.ENXIO):
                raise
        else:
            return device
    raise OSError(errno.EBUSY, "other programs keep taking the free loop devices")


def _open(device: Path, stack: ExitStack, flags: int = os.O_RDONLY) -> int:
    descriptor = os.open(device, flags | os.O_CLOEXEC)
    stack.callback(os.close, descriptor)
    return descriptor
