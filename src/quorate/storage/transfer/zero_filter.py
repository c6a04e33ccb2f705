"""An NBD server for a new block device that skips the zeroes that the device already reads as.

A mirror writes zeroes over every hole of its source. Thin LVs and zvols cannot unmap on such a request, so
they would be fully allocated. QEMU has no way to be told that a target is empty before version 10.1.

Run as a module with the paths of the device and of a new socket. It serves one client.
"""

from __future__ import annotations

import errno
import mmap
import os
import socket
import struct
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Final

from quorate.storage.transfer.flushing import WINDOW, limit_dirty_data

GRANULE: Final = 64 << 10
"""The smallest chunk of a thin pool. The server needs one byte of memory for each granule that has data."""
MAX_REQUEST: Final = 32 << 20
"""The protocol's default limit for a payload."""

_ZEROES: Final = bytes(GRANULE)
_GREETING: Final = struct.pack(">8s8sH", b"NBDMAGIC", b"IHAVEOPT", 3)  # fixed newstyle, no padding
_OPTION: Final = struct.Struct(">8sII")
_OPTION_REPLY: Final = struct.Struct(">QIII")
_OPTION_MAGIC: Final = 0x3E889045565A9
_GO, _ACK, _INFO, _UNSUPPORTED = 7, 1, 3, (1 << 31) + 1
_FLAGS: Final = 1 | 1 << 2 | 1 << 6
"""Has flags, flush, write zeroes. No trim: zeroing what a guest trims could stall it for minutes."""
_REQUEST: Final = struct.Struct(">IHHQQI")
_REPLY: Final = struct.Struct(">IIQ")
_REQUEST_MAGIC, _REPLY_MAGIC = 0x25609513, 0x67446698
_READ, _WRITE, _DISCONNECT, _FLUSH, _WRITE_ZEROES = 0, 1, 2, 3, 6


class NewDevice:
    """A device that read as zeroes when it was opened, and has no other writer. Methods raise OSError."""

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self.size = os.lseek(fd, 0, os.SEEK_END)
        self._has_data = mmap.mmap(-1, self.size // GRANULE + 1, flags=mmap.MAP_PRIVATE)
        self._unflushed = 0

    def read(self, offset: int, length: int) -> bytes:
        data = os.pread(self._fd, length, offset)
        if len(data) != length:
            raise OSError(errno.EIO, "short read")
        return data

    def write(self, offset: int, data: bytes) -> None:
        """Write all but the zeroes that fall into granules without data."""
        view, run = memoryview(data), offset
        for start, end in _granules(offset, offset + len(data)):
            if self._has_data[start // GRANULE] or not data.startswith(
                _ZEROES[: end - start], start - offset
            ):
                self._has_data[start // GRANULE] = 1
            else:
                self._write_all(run, view[run - offset : start - offset])
                run = end
        self._write_all(run, view[run - offset :])

    def write_zeroes(self, offset: int, length: int) -> None:
        """Zero the granules of the range that have data."""
        end, index = offset + length, offset // GRANULE
        while (index := self._has_data.find(b"\1", index, -(-end // GRANULE))) >= 0:
            start = max(offset, index * GRANULE)
            index += 1
            self._write_all(start, memoryview(_ZEROES)[: min(end, index * GRANULE) - start])

    def flush(self) -> None:
        os.fdatasync(self._fd)
        os.posix_fadvise(self._fd, 0, 0, os.POSIX_FADV_DONTNEED)

    def _write_all(self, offset: int, data: memoryview) -> None:
        self._unflushed += len(data)
        while data:
            count = os.pwrite(self._fd, data, offset)
            data, offset = data[count:], offset + count
        if self._unflushed >= WINDOW:  # keeps the last flush short, for which the guest waits
            self._unflushed = 0
            limit_dirty_data(self._fd)


def serve(connection: socket.socket, device: NewDevice) -> None:
    """Serve requests in order until the client disconnects. Raises OSError, EOFError.

    After one error every request fails: the kernel reports a failed write-back only once.
    """
    with connection.makefile("rb") as stream:
        _negotiate(connection, stream, device.size)
        error = 0
        while stream.peek(1):
            magic, _, command, handle, offset, length = _REQUEST.unpack(_receive(stream, _REQUEST.size))
            if magic != _REQUEST_MAGIC or (command in (_READ, _WRITE) and length > MAX_REQUEST):
                raise OSError(errno.EPROTO, "invalid NBD request")
            if command == _DISCONNECT:
                return
            payload, result = _receive(stream, length) if command == _WRITE else b"", b""
            try:
                if not error:
                    result = _execute(device, command, offset, length, payload)
            except OSError as err:
                error = errno.ENOSPC if err.errno == errno.ENOSPC else errno.EIO
            connection.sendall(_REPLY.pack(_REPLY_MAGIC, error, handle) + result)


def main() -> int:
    try:
        device = NewDevice(os.open(sys.argv[1], os.O_RDWR))
        with socket.socket(socket.AF_UNIX) as listener:
            listener.bind(f"{sys.argv[2]}.new")
            listener.listen(1)
            Path(f"{sys.argv[2]}.new").rename(sys.argv[2])  # the client connects as soon as the name exists
            connection = listener.accept()[0]
        with connection:
            serve(connection, device)
    except (OSError, EOFError) as err:
        print(err, file=sys.stderr)
        return 1
    return 0


def _execute(device: NewDevice, command: int, offset: int, length: int, payload: bytes) -> bytes:
    if offset + length > device.size:
        raise OSError(errno.ENOSPC, "request beyond the end of the device")
    if command == _READ:
        return device.read(offset, length)
    if command == _WRITE:
        device.write(offset, payload)
    elif command == _WRITE_ZEROES:
        device.write_zeroes(offset, length)
    elif command == _FLUSH:
        device.flush()
    else:
        raise OSError(errno.EINVAL, "unsupported NBD command")
    return b""


def _negotiate(connection: socket.socket, stream: IO[bytes], size: int) -> None:
    connection.sendall(_GREETING)
    _receive(stream, 4)  # the client's flags
    while True:
        _, option, length = _OPTION.unpack(_receive(stream, _OPTION.size))
        _receive(stream, length)
        export = struct.pack(">HQH", 0, size, _FLAGS)
        for kind, data in [(_INFO, export), (_ACK, b"")] if option == _GO else [(_UNSUPPORTED, b"")]:
            connection.sendall(_OPTION_REPLY.pack(_OPTION_MAGIC, option, kind, len(data)) + data)
        if option == _GO:
            return


def _receive(stream: IO[bytes], length: int) -> bytes:
    data = stream.read(length)
    if len(data) != length:
        raise EOFError("the NBD client disconnected within a message")
    return data


def _granules(start: int, end: int) -> Iterator[tuple[int, int]]:
    """Split a range at the boundaries of granules."""
    while start < end:
        stop = min(end, (start // GRANULE + 1) * GRANULE)
        yield start, stop
        start = stop


if __name__ == "__main__":
    sys.exit(main())
