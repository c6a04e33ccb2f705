"""The forked process of one command, from the request to its exit status. `client` has the protocol."""

from __future__ import annotations

import contextlib
import fcntl
import io
import locale
import logging
import marshal
import os
import resource
import select
import signal
import socket
import struct
import sys
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from quorate.base.dataclass import dataclass
from quorate.base.process.ancestry import run_for
from quorate.base.process.title import public_arguments, set_command_line
from quorate.forkserver.attributes import DeclinedError, inherit_from
from quorate.forkserver.client import MAX_REQUEST, build_id
from quorate.forkserver.execution import set_client

_log = logging.getLogger(__name__)

CLIENT_SECONDS: Final = 10.0
FLUSH_FAILED: Final = 120
"""Python's exit status if it cannot write the remaining output."""
_BUILD: Final = build_id()
_CREDENTIALS: Final = struct.Struct("iII")
_READ_AT_START: Final = (b"LD_", b"GLIBC_", b"OPENSSL_")
"""Prefixes of environment variables that have no effect on a running process."""


@dataclass(frozen=True)
class Program:
    """``entry`` reads ``sys.argv`` and exits; ``in_caller``: whether to decline these arguments."""

    name: str
    entry: Callable[[], object]
    in_caller: Callable[[Sequence[str]], bool]


class Request(NamedTuple):
    module: str
    arguments: tuple[str, ...]
    environment: dict[bytes, bytes]
    descriptors: list[int]
    encodings: tuple[str, str, str]
    """Of file names; of the standard streams, and their error handler."""


def serve_command(connection: socket.socket, programs: Mapping[str, Program]) -> int:
    """Run the command of one client in this process, and return the exit status."""
    try:
        connection.settimeout(CLIENT_SECONDS)
        pid, request = _receive(connection)
        program = programs.get(request.module)
        if program is None or program.in_caller(request.arguments):
            raise DeclinedError("this command runs in the caller's process")
        inherit_from(pid)
        _check_supported(request)
        connection.send(marshal.dumps(os.getpid()))
        # No timeout: it could expire just as "go" is sent. The client's exit or fallback ends the wait.
        connection.settimeout(None)
        go, received, _, _ = socket.recv_fds(connection, 2, len(request.descriptors) + 1)
    except (DeclinedError, OSError, EOFError) as err:
        _log.debug("declined a command: %s", err)
        connection.shutdown(socket.SHUT_RDWR)
        return 0
    if not go:
        return 0
    reply, lifeline = _place_descriptors([connection.detach(), *received], request.descriptors)
    _die_with_client(lifeline)
    run_for(pid)
    set_client(reply)
    _reset_interpreter(program.name, request)
    status = _run(program)
    # Release locks and pipes before the caller continues.
    os.closerange(0, reply)
    os.closerange(reply + 1, os.sysconf("SC_OPEN_MAX"))
    with contextlib.suppress(OSError):
        os.write(reply, marshal.dumps(status))
    return status


def _receive(connection: socket.socket) -> tuple[int, Request]:
    peer = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    pid, uid, _ = _CREDENTIALS.unpack(peer)
    if uid != os.geteuid():
        raise DeclinedError("the caller is another user")
    data = connection.recv(MAX_REQUEST + 1)
    if len(data) > MAX_REQUEST:
        raise DeclinedError("the request is too large")
    build, *fields = marshal.loads(data)
    if build != _BUILD:
        raise DeclinedError("the caller belongs to another build")
    return pid, Request(*fields)


def _check_supported(request: Request) -> None:
    if request.encodings[0] != sys.getfilesystemencoding():
        raise DeclinedError("the caller's locale has another encoding")
    for name in (*request.environment, *os.environb):
        if name.startswith(_READ_AT_START) and request.environment.get(name) != os.environb.get(name):
            raise DeclinedError(f"the caller differs in {os.fsdecode(name)}")
    needed = max(request.descriptors) + 2 * len(request.descriptors) + 16
    if needed > resource.getrlimit(resource.RLIMIT_NOFILE)[0]:
        raise DeclinedError("the limit of open files is too low")


def _place_descriptors(received: list[int], numbers: list[int]) -> tuple[int, int]:
    """Move all but the first two descriptors to ``numbers``. Return where those two are now."""
    reply, lifeline, *moved = (fcntl.fcntl(fd, fcntl.F_DUPFD_CLOEXEC, max(numbers) + 1) for fd in received)
    for fd in received:
        os.close(fd)
    for fd, number in zip(moved, numbers, strict=True):
        os.dup2(fd, number)
        os.close(fd)
    return reply, lifeline


def _die_with_client(lifeline: int) -> None:
    """Have the kernel send SIGKILL, which the client cannot forward, when the client's pipe closes."""
    fcntl.fcntl(lifeline, fcntl.F_SETOWN, os.getpid())
    fcntl.fcntl(lifeline, fcntl.F_SETSIG, signal.SIGKILL)
    fcntl.fcntl(lifeline, fcntl.F_SETFL, os.O_ASYNC)
    closed = select.poll()
    closed.register(lifeline, select.POLLHUP)
    if closed.poll(0):
        signal.raise_signal(signal.SIGKILL)


def _reset_interpreter(name: str, request: Request) -> None:
    """Redo what Python derives from the arguments and the environment when it starts."""
    sys.argv = [name, *request.arguments]
    set_command_line([name, *public_arguments(request.arguments)])
    os.environb.clear()
    os.environb.update({key: value for key, value in request.environment.items() if key})
    time.tzset()
    with contextlib.suppress(locale.Error):
        locale.setlocale(locale.LC_CTYPE, "")
    tempfile.tempdir = None
    logging.root.handlers.clear()
    logging.root.setLevel(logging.WARNING)
    _, encoding, errors = request.encodings
    for fd, stream in enumerate(("stdin", "stdout", "stderr")):
        raw = io.FileIO(fd, "w" if fd else "r", closefd=False)
        text = io.TextIOWrapper(
            io.BufferedWriter(raw) if fd else io.BufferedReader(raw),
            encoding,
            "backslashreplace" if stream == "stderr" else errors,
            newline="\n",
            line_buffering=stream == "stderr" or raw.isatty(),
        )
        setattr(sys, stream, text)


def _run(program: Program) -> int:
    status = 0
    try:
        program.entry()
    except SystemExit as end:
        if isinstance(end.code, str):
            print(end.code, file=sys.stderr)
        status = 1 if isinstance(end.code, str) else (end.code or 0) & 0xFF
    except BaseException as err:  # noqa: BLE001 - stands in for the interpreter's top level
        sys.__excepthook__(type(err), err, err.__traceback__)
        status = 1
    try:
        sys.stdout.flush()
        sys.stderr.flush()
    except OSError:
        return FLUSH_FAILED
    return status
