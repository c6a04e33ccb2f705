"""The firewall's log: a thread that appends the packets of NFLOG group 0, and a reader for the API."""

from __future__ import annotations

import errno
import grp
import gzip
import logging
import os
import socket
import struct
import threading
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Final

from quorate.base.failures import Failures
from quorate.firewall import netlink
from quorate.firewall.compiler.builder import LOG_GROUP
from quorate.firewall.log_format import LoggedPacket, format_line, line_time

MAX_BYTES: Final = 256 << 20
"""Size at which logging pauses until the next rotation: a guest's user must not fill the node's disk."""
COPIED_BYTES: Final = 256
"""Of each packet; enough for its headers."""
FLUSH_CENTISECONDS: Final = 10
ROTATIONS: Final = 7

_PACKET, _CONFIG = 4 << 8, 4 << 8 | 1
_COMMAND, _MODE, _TIMEOUT = 1, 2, 4
_BIND, _COPY_PACKET = 1, 2
_PAYLOAD, _PREFIX, _LINK_HEADER = 9, 10, 16
_INTERFACES: Final = {"IN": 4, "OUT": 5, "PHYSIN": 6, "PHYSOUT": 7}

_log = logging.getLogger(__name__)


def start_logger(path: Path) -> None:
    """Log until the process exits. Raises OSError, also if another program reads the group."""
    kernel = netlink.connect()
    try:
        body = netlink.attribute(_COMMAND, bytes([_BIND]))
        body += netlink.attribute(_MODE, struct.pack("!IBx", COPIED_BYTES, _COPY_PACKET))
        body += netlink.attribute(_TIMEOUT, struct.pack("!I", FLUSH_CENTISECONDS))
        netlink.request(kernel, netlink.message(_CONFIG, netlink.REQUEST | netlink.ACK, 0, body, LOG_GROUP))
        kernel.settimeout(None)
    except OSError:
        kernel.close()
        raise
    threading.Thread(target=_copy, args=(kernel, path), daemon=True).start()


def read_lines(path: Path, vmid: int | None, since: int | None, until: int | None) -> Iterator[str]:
    """Yield the lines of one guest or all lines. With a time, rotated files are read too, oldest first."""
    paths = [path]
    if since is not None or until is not None:
        paths[:0] = [Path(f"{path}.{n}{suffix}") for n in range(ROTATIONS, 0, -1) for suffix in (".gz", "")]
    for part in paths:
        with suppress(FileNotFoundError, EOFError):
            if since is not None and part.stat().st_mtime < since:
                continue
            with gzip.open(part) if part.suffix == ".gz" else part.open("rb") as file:
                for raw in file:
                    line = raw.decode(errors="replace").rstrip("\n")
                    if (vmid is None or line.startswith(f"{vmid} ")) and _is_within(line, since, until):
                        yield line


def _is_within(line: str, since: int | None, until: int | None) -> bool:
    if since is None and until is None:
        return True
    when = line_time(line)
    return when is not None and (since or 0) <= when <= (when if until is None else until)


def _copy(kernel: socket.socket, path: Path) -> None:
    failures = Failures()
    while True:
        try:
            messages = netlink.messages(kernel.recv(netlink.BUFFER))
            now = datetime.now().astimezone()
            lines = [format_line(_packet(payload), now) for kind, _, payload in messages if kind == _PACKET]
            _append(path, "".join(f"{line}\n" for line in lines))
            failures.ended("write the firewall's log")
        except OSError as err:
            if err.errno == errno.ENOBUFS:
                failures.began("log all packets", "they arrive too fast; see the option 'log_ratelimit'")
            else:
                failures.began("write the firewall's log", err)


def _packet(payload: bytes) -> LoggedPacket:
    fields = dict(netlink.attributes(payload[4:]))
    interfaces = {}
    for label, kind in _INTERFACES.items():
        with suppress(KeyError, OSError):
            interfaces[label] = socket.if_indextoname(int.from_bytes(fields[kind]))
    prefix = fields.get(_PREFIX, b"").rstrip(b"\0").decode(errors="replace")
    return LoggedPacket(prefix, interfaces, fields.get(_LINK_HEADER, b""), fields.get(_PAYLOAD, b""))


def _append(path: Path, text: str) -> None:
    """Open the file for each batch, so that rotation needs no signal."""
    with os.fdopen(
        os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NOFOLLOW, 0o640), "ab"
    ) as file:
        size = os.fstat(file.fileno()).st_size
        if size >= MAX_BYTES:
            raise OSError(errno.EFBIG, f"{path} has reached {MAX_BYTES >> 20} MiB and awaits its rotation")
        if not size:
            with suppress(KeyError):
                os.fchown(file.fileno(), -1, grp.getgrnam("adm").gr_gid)
        file.write(text.encode())
