"""Forked processes that end with their parent, and may return a result."""

from __future__ import annotations

import json
import logging
import os
import signal
import socket
import tempfile
from collections.abc import Callable, Hashable, Iterable, Iterator
from contextlib import suppress
from typing import IO, Any, Final, Generic, NoReturn, TypeVar

from quorate.base.process.fork import fork_child
from quorate.base.process.syscalls import libc
from quorate.base.process.title import set_process_name
from quorate.node.host import Output
from quorate.sites.errors import FAILURES

K = TypeVar("K", bound=Hashable)

REPEAT_SECONDS: Final = 30.0
"""Half of the time after which systemd kills."""
_PR_SET_PDEATHSIG: Final = 1
_log: Final = logging.getLogger(__name__)


class LogOutput(Output):
    def line(self, text: str = "") -> None:
        _log.info("%s", text)

    def error(self, text: str) -> None:
        """Most of these only say that a lock is being waited for."""
        _log.info("%s", text)

    def warning(self, text: str) -> None:
        _log.warning("%s", text)


class Children(Generic[K]):
    """At most one for each key. ``private``: the parent's sockets, which a child closes."""

    def __init__(self, name: str, private: Iterable[socket.socket] = ()) -> None:
        self._name, self._private = name, [*private]
        self.running: dict[K, tuple[int, IO[bytes]]] = {}

    def start(self, key: K, work: Callable[[], object]) -> None:
        """Raises OSError."""
        result = tempfile.TemporaryFile(dir="/run")  # noqa: SIM115 - closed when the child is reaped

        def main() -> None:
            libc.prctl(_PR_SET_PDEATHSIG, signal.SIGTERM)
            unwind_on_sigterm()
            set_process_name(self._name)
            try:
                os.write(result.fileno(), json.dumps(work()).encode())
            except KeyboardInterrupt:
                pass
            except FAILURES as err:
                _log.info("%s %s has failed: %s", self._name, key, err)

        self.running[key] = fork_child(main, close=self._private), result

    def stop(self, key: K) -> None:
        with suppress(ProcessLookupError):
            os.kill(self.running[key][0], signal.SIGTERM)

    def reap(self) -> Iterator[tuple[K, Any]]:
        """Yield the key and the result of each child that has exited; None if it has failed."""
        for key, (pid, result) in [*self.running.items()]:
            if os.waitpid(pid, os.WNOHANG)[0]:
                del self.running[key]
                with result:
                    content = os.pread(result.fileno(), 1 << 24, 0)
                yield key, json.loads(content) if content else None


def unwind_on_sigterm() -> Callable[[], bool]:
    """Raise KeyboardInterrupt at SIGTERM, so that a container is thawed and a view is closed.

    Python drops an exception in a finalizer, and a failing clean-up replaces it with one that is handled.
    So it is raised again after `REPEAT_SECONDS`, and the result tells whether the signal has come.
    """
    received = list[int]()

    def stop(number: int, _frame: object) -> NoReturn:
        received.append(number)
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        signal.signal(signal.SIGALRM, stop)
        signal.setitimer(signal.ITIMER_REAL, REPEAT_SECONDS)
        raise KeyboardInterrupt

    signal.signal(signal.SIGTERM, stop)
    return lambda: bool(received)
