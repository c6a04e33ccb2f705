"""The SFTP filter hands restic every name, and a directory's first error."""

import struct
import subprocess
import sys

import pytest

from quorate.storage.backends.restic import sftp_readahead

SERVER = r"""
import os, sys
count, status, sent = int(sys.argv[1]), int(sys.argv[2]), 0
while data := os.read(0, 4096):
    replies = []
    for at in range(0, len(data), 13):
        kind, value = (104, sent) if sent < count else (101, status if sent == count else 1)
        kind, value, sent = (101, 0, 0) if data[at + 4] == 4 else (kind, value, sent + 1)
        replies.append(b"\0\0\0\x09" + bytes([kind]) + data[at + 5 : at + 9] + value.to_bytes(4))
    os.write(1, b"".join(reversed(replies)))
"""


@pytest.mark.parametrize(("count", "status"), [(0, 1), (33, 1), (70, 1), (5, 4)])
def test_replies_in_any_order_and_a_reused_handle_lose_no_name(count, status):
    python = [sys.executable, "-IS"]
    argv = [*python, sftp_readahead.__file__, *python, "-c", SERVER, str(count), str(status)]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as relay:

        def request(kind):
            relay.stdin.write(struct.pack(">IBII", 9, kind, 7, 0))
            return struct.unpack(">IBII", relay.stdout.read(13))[1:]

        for _ in range(2):
            assert sorted(request(12) for _ in range(count)) == [(104, 7, n) for n in range(count)]
            assert (request(12), request(4)) == ((101, 7, status), (101, 7, 0))
