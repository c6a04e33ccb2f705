"""The rewriting of ``btrfs send`` streams."""

from io import BytesIO

import pytest

from quorate.storage.backends.btrfs import commands as c
from quorate.storage.names import StorageError

HEADER = c.MAGIC + b"\1\0\0\0"
BEGIN, END = c.encode(c.SUBVOL, {c.PATH: b"vm-100-disk-0@a"}), c.encode(c.END, {})


def write(offset, data, path=b"disk.raw"):
    return c.encode(c.WRITE, {c.PATH: path, c.FILE_OFFSET: offset.to_bytes(8, "little"), c.DATA: data})


def hole(start, end, path=b"disk.raw"):
    def fallocate(mode, offset):
        numbers = {c.FILE_OFFSET: offset.to_bytes(8, "little"), c.SIZE: (end - offset).to_bytes(8, "little")}
        return c.encode(c.FALLOCATE, {c.PATH: path, c.FALLOCATE_MODE: mode.to_bytes(4, "little"), **numbers})

    return fallocate(0, end - 1) + fallocate(3, start)


def rewrite(*commands):
    return list(c.rewrite(BytesIO(b"".join(commands)).read))


def test_checksum_equals_the_kernels():
    assert bytes.fromhex("000000001500506cc99d") == END


def test_adjacent_writes_of_zeros_become_one_hole():
    zeros, data = bytes(1024), write(2048, b"x" + bytes(1023))
    writes = (write(0, zeros), write(1024, zeros), data, write(4096, zeros), write(5120, zeros, b"other"))
    assert rewrite(HEADER, BEGIN, *writes, END) == [
        *(HEADER, BEGIN, c.Start("vm-100-disk-0@a", None)),
        *(hole(0, 2048), data, hole(4096, 5120), hole(5120, 6144, b"other"), END),
    ]


def test_stream_that_is_cut_anywhere_is_refused():
    stream = HEADER + BEGIN + write(0, b"data") + END
    for length in range(len(stream)):
        with pytest.raises(StorageError, match="incomplete"):
            rewrite(stream[:length])
