"""``execve`` for a command that may have been forked from the server."""

from __future__ import annotations

import marshal
import os
import signal
from typing import NoReturn

_client: list[int] = []


def set_client(connection: int) -> None:
    _client[:] = [connection]


def exec_in_caller(argv: list[str], environment: dict[str, str]) -> NoReturn:
    """Replace the process that the caller started, so that the program depends on nothing of the server.

    The program gets this process's mount namespace, and /dev/null as its standard streams. The client must
    have been started as a module, because it imports the system call. Raises OSError.
    """
    if _client:
        os.write(_client[0], marshal.dumps((argv, environment)))
        while True:
            signal.pause()  # until the client's exec or exit kills this process
    null = os.open(os.devnull, os.O_RDWR)
    for fd in range(3):
        os.dup2(null, fd)
    os.execve(argv[0], argv, environment)
