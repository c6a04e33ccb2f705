"""A filter between restic and ssh that reads directories ahead. Its arguments are ssh's command line.

restic waits a round trip for every 100 names, and each snapshot is a file. This runs as a script at each
listing, so it imports nothing of quorate.
"""

from __future__ import annotations

import os
import queue
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import suppress
from typing import IO, Final

BURST: Final = 32
"""Requests that are sent together, from a directory's second one on."""
REPLY_TIMEOUT: Final = 300.0
MAX_PACKET: Final = 1 << 24
_CLOSE, _READDIR, _NAME = b"\x04", b"\x0c", b"\x68"
_OWN_ID: Final = b"\xff\xff\xff"
"""The start of this filter's request IDs; restic counts up from 1."""


class _Filter:
    """A packet consists of its type (1 byte), its request ID (4) and its body."""

    def __init__(self, ssh: subprocess.Popen[bytes]) -> None:
        assert ssh.stdin is not None
        assert ssh.stdout is not None
        self._ssh, self._to_server, self._from_server = ssh, ssh.stdin, ssh.stdout
        self._replies, self._output_lock = queue.SimpleQueue[bytes](), threading.Lock()

    def forward_requests(self) -> None:
        ahead: dict[bytes, list[bytes]] = {}
        try:
            for packet in _packets(sys.stdin.buffer):
                kind, request_id, handle = packet[:1], packet[1:5], packet[5:]
                if kind == _READDIR:
                    if not ahead.get(handle):
                        ahead[handle] = self._read_directory(handle, BURST if handle in ahead else 1)
                    reply = ahead[handle].pop(0)
                    self._reply(reply[:1] + request_id + reply[5:])
                    continue
                if kind == _CLOSE:
                    ahead.pop(handle, None)
                _send(self._to_server, packet)
            self._to_server.close()
        except (OSError, queue.Empty):
            self._ssh.kill()

    def forward_replies(self) -> None:
        for packet in _packets(self._from_server):
            (self._replies.put if packet[1:4] == _OWN_ID else self._reply)(packet)

    def _read_directory(self, handle: bytes, count: int) -> list[bytes]:
        """Return all names before the end or an error: a server may reply in any order."""
        _send(self._to_server, *(_READDIR + _OWN_ID + bytes([n]) + handle for n in range(count)))
        replies = [self._replies.get(timeout=REPLY_TIMEOUT) for _ in range(count)]
        names = [each for each in replies if each[:1] == _NAME]
        statuses = sorted((each for each in replies if each[:1] != _NAME), key=lambda each: each[1:5])
        return names + statuses

    def _reply(self, packet: bytes) -> None:
        with self._output_lock:
            _send(sys.stdout.buffer, packet)


def _packets(source: IO[bytes]) -> Iterator[bytes]:
    while 0 < (size := int.from_bytes(source.read(4))) <= MAX_PACKET:
        if len(packet := source.read(size)) < size:
            return
        yield packet


def _send(target: IO[bytes], *packets: bytes) -> None:
    target.write(b"".join(len(each).to_bytes(4) + each for each in packets))
    target.flush()


def _main() -> None:
    relay = _Filter(ssh := subprocess.Popen(sys.argv[1:], stdin=subprocess.PIPE, stdout=subprocess.PIPE))
    threading.Thread(target=relay.forward_requests, daemon=True).start()
    with suppress(OSError, subprocess.TimeoutExpired):
        relay.forward_replies()
        ssh.wait(1)
    ssh.kill()
    os._exit(int(ssh.returncode != 0))  # the other thread may be blocked in a read


if __name__ == "__main__":
    _main()
