"""The process that stores an archive: copies standard input to a new file, hashes and flushes it.

Only this process has the file open. On a dead NFS server even ``close`` blocks, and with it every program
that the owner of the descriptor starts, such as the one that restarts the guest.

On standard error it writes a dot for each step, then ``ok SIZE SHA256`` or ``error TEXT``.
"""

from __future__ import annotations

import hashlib
import os
import sys
from contextlib import suppress
from typing import Final

from quorate.storage.transfer.flushing import WINDOW, limit_dirty_data

CHUNK: Final = 1 << 20
STDOUT: Final = "-"


def main(path: str, mode: int) -> int:
    try:
        size, checksum = _copy(path, mode)
    except OSError as err:
        _report(f"error {err.strerror}\n")
        return 1
    _report(f"ok {size} {checksum}\n")
    return 0


def _copy(path: str, mode: int) -> tuple[int, str]:
    is_file = path != STDOUT
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW, mode) if is_file else 1
    digest, buffer = hashlib.sha256(), memoryview(bytearray(CHUNK))
    size = flushed = 0
    while count := os.readv(0, [buffer]):
        data = buffer[:count]
        if is_file:
            digest.update(data)
        while data:
            data = data[os.write(fd, data) :]
        size += count
        if is_file and size - flushed >= WINDOW:
            # Keeps the last fsync short, and the archive from pushing the guests' data out of the cache
            limit_dirty_data(fd)
            if flushed:
                os.posix_fadvise(fd, 0, flushed, os.POSIX_FADV_DONTNEED)
            flushed = size
        with suppress(BlockingIOError):  # the worker is busy, and has unread progress dots
            os.write(2, b".")
    if is_file:
        os.fsync(fd)
        os.close(fd)
    return size, digest.hexdigest()


def _report(line: str) -> None:
    os.set_blocking(2, True)
    with suppress(BrokenPipeError):  # the worker was killed
        os.write(2, line.encode())


if __name__ == "__main__":
    os.set_blocking(2, False)
    sys.exit(main(sys.argv[1], int(sys.argv[2], 8)))
