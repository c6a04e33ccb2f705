"""Reads the guest's view of a disk image of any format through ``qemu-nbd``.

``qemu-img convert`` needs a target with a known size, so it cannot write to a pipe.
"""

from __future__ import annotations

import socket
import struct
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from quorate.base.process.commands import CommandError, start
from quorate.storage import stall
from quorate.storage.names import StorageError

PIECE: Final = 1 << 20
START_SECONDS: Final = 10.0
POLL_SECONDS: Final = 0.01

_GREETING: Final = struct.Struct(">8s8sH")
_EXPORT: Final = struct.Struct(">I8sII")
"""Client flags (fixed newstyle, no zeroes), then the option that chooses the only export, without a name."""
_SIZE: Final = struct.Struct(">QH")
_REQUEST: Final = struct.Struct(">IHHQQI")
_REPLY: Final = struct.Struct(">IIQ")
_REQUEST_MAGIC: Final = 0x25609513
_REPLY_MAGIC: Final = 0x67446698
_READ, _DISCONNECT = 0, 2


def read_image(path: Path, form: str, snapshot: str | None = None) -> Iterator[bytes]:
    """Yield the content of an image or its snapshot in sequential chunks. Raises StorageError."""
    with tempfile.TemporaryDirectory(prefix="quorate-export-") as directory:
        place = f"{directory}/socket"
        options = ["--read-only", f"--format={form}", "--cache=none", "--aio=threads"]
        options += [f"--load-snapshot=snapshot.name={snapshot}"] if snapshot is not None else []
        command = ["qemu-nbd", *options, f"--socket={place}", "--", str(path)]
        try:
            server = start(command, stderr=subprocess.PIPE)
        except CommandError as err:
            raise StorageError(f"unable to read image '{path}': {command[0]}: {err.reason}") from err
        try:
            with _connect(server, place) as connection:
                yield from _pieces(connection)
        except (OSError, struct.error) as err:
            raise StorageError(f"unable to read image '{path}': {err}") from err
        finally:
            stall.kill_process(server)
            assert server.stderr is not None
            server.stderr.close()


def _connect(server: subprocess.Popen[bytes], place: str) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX)
    deadline = time.monotonic() + START_SECONDS
    while True:
        try:
            connection.connect(place)
        except (FileNotFoundError, ConnectionRefusedError):
            if server.poll() is not None and server.stderr is not None:
                connection.close()
                raise OSError(server.stderr.read().decode("utf-8", "replace").strip()) from None
            if time.monotonic() >= deadline:
                connection.close()
                raise
            time.sleep(POLL_SECONDS)
        else:
            connection.settimeout(stall.STALL_TIMEOUT)
            return connection


def _pieces(connection: socket.socket) -> Iterator[bytes]:
    with connection.makefile("rb") as answers:
        if _GREETING.unpack(answers.read(_GREETING.size))[:2] != (b"NBDMAGIC", b"IHAVEOPT"):
            raise OSError("'qemu-nbd' speaks another protocol")
        connection.sendall(_EXPORT.pack(3, b"IHAVEOPT", 1, 0))
        size, _ = _SIZE.unpack(answers.read(_SIZE.size))
        for offset in range(0, size, PIECE):
            length = min(PIECE, size - offset)
            connection.sendall(_REQUEST.pack(_REQUEST_MAGIC, 0, _READ, offset, offset, length))
            magic, error, handle = _REPLY.unpack(answers.read(_REPLY.size))
            if (magic, error, handle) != (_REPLY_MAGIC, 0, offset):
                raise OSError(f"'qemu-nbd' answered error {error} at offset {offset}")
            data = answers.read(length)
            if len(data) != length:
                raise OSError("'qemu-nbd' ended too early")
            yield data
        connection.sendall(_REQUEST.pack(_REQUEST_MAGIC, 0, _DISCONNECT, 0, 0, 0))
