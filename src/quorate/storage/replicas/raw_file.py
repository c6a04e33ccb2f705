"""An open raw image or block device. Everything raises OSError."""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.base.process.descriptors import copy_file_range
from quorate.base.process.syscalls import libc
from quorate.storage.replicas.clusters import Range

_CLONE_RANGE: Final = 0x4020940D
_PUNCH_HOLE: Final = 0x3


@contextmanager
def open_raw(path: Path, flags: int = os.O_RDONLY) -> Iterator[RawFile]:
    fd = os.open(path, flags | os.O_CLOEXEC, 0o600)
    try:
        yield RawFile(fd)
    finally:
        os.close(fd)


@dataclass(frozen=True, slots=True)
class RawFile:
    fd: int

    def size(self) -> int:
        return os.lseek(self.fd, 0, os.SEEK_END)

    def stamp(self) -> str:
        """Return a text that changes with every write to a file."""
        status = os.fstat(self.fd)
        return f"{status.st_ino}:{status.st_size}:{status.st_ctime_ns}"

    def read(self, offset: int, length: int) -> bytes:
        """Beyond its end it reads as zeros. A short read before that hides an error, which the next shows."""
        data = os.pread(self.fd, length, offset)
        while len(data) < length and (more := os.pread(self.fd, length - len(data), offset + len(data))):
            data += more
        return data.ljust(length, b"\0")

    def write(self, offset: int, data: bytes) -> None:
        while data:
            count = os.pwrite(self.fd, data, offset)
            offset, data = offset + count, data[count:]

    def data(self) -> tuple[Range, ...]:
        """Return the byte ranges of a file that are not holes."""
        ranges, end = [], 0
        try:
            while True:
                start = os.lseek(self.fd, end, os.SEEK_DATA)
                end = os.lseek(self.fd, start, os.SEEK_HOLE)
                ranges.append((start, end))
        except OSError as err:
            if err.errno != errno.ENXIO:
                raise
        return tuple(ranges)

    def copy_from(self, source: RawFile, start: int, end: int) -> None:
        """Copy a range of another file to the same offset; a file system with reflinks shares the blocks."""
        while start < end:
            if not (count := copy_file_range(source.fd, self.fd, end - start, start, start)):
                raise OSError(errno.EIO, "the image has shrunk")
            start += count

    def clone_from(self, source: RawFile, length: int = 0) -> None:
        """Make a reflink copy of another file, or of its first ``length`` bytes."""
        fcntl.ioctl(self.fd, _CLONE_RANGE, struct.pack("qQQQ", source.fd, 0, length, 0))

    def punch(self, start: int, end: int) -> bool:
        """Turn a range into a hole; return False if the file system has none."""
        if libc.fallocate(self.fd, _PUNCH_HOLE, ctypes.c_int64(start), ctypes.c_int64(end - start)) == 0:
            return True
        if (code := ctypes.get_errno()) != errno.EOPNOTSUPP:
            raise OSError(code, os.strerror(code))
        return False
