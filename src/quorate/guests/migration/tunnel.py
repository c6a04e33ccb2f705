"""The source's SSH connection to the target, for commands and optionally data (guests 10.3).

Commands and responses are JSON, one per line, after the greeting of ``qm mtunnel``. Shell startup files may
print before that: such lines are skipped and reported.
"""

from __future__ import annotations

import json
import os
import select
import signal
import subprocess
import threading
import time
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from quorate.base.process.commands import CommandError, start
from quorate.cluster.remote import Remote, keep_alive
from quorate.guests.migration.protocol import MigrationError, UnreachableError
from quorate.node.host import Host

GREETING: Final = "tunnel online"
GREETING_SECONDS: Final = 60.0
ANSWER_SECONDS: Final = 60.0
END_SECONDS: Final = 10.0
SLICE_SECONDS: Final = 0.5
"""A request to stop is noticed after this at the latest."""
ALIVE: Final = keep_alive(3, 3)
"""A target that does not respond for 10 s is considered unreachable."""
WITH_US: Final = ("setpriv", "--pdeathsig", "TERM", "--")
"""Command prefix: it exits when this process is killed, which aborts the transfers through it."""
BEAT_SECONDS: Final = 5.0
SILENCE_SECONDS: Final = 60
"""The target's timeout for a silent source: sshd would wait for hours on a dead network."""
MAX_NOISE: Final = 20
MAX_LINE: Final = 1 << 20


class Tunnel:
    """One connection. Everything raises UnreachableError when it breaks."""

    def __init__(
        self,
        host: Host,
        node: str,
        address: str,
        vmid: int,
        forwards: Sequence[tuple[str, str]] = (),
        *,
        tool: str = "qm",
    ) -> None:
        """``forwards``: local sockets to forward to the target. ``tool``: serves the other end."""
        self._host, self._node = host, node
        options = [*ALIVE, "-o", "ExitOnForwardFailure=yes", "-o", "StreamLocalBindUnlink=yes"]
        for local, remote in forwards:
            options += ["-L", f"{local}:{remote}"]
        words = [*WITH_US, *Remote(host, node, address, options).argv(tool, "mtunnel", str(vmid))]
        self._errors: deque[str] = deque(maxlen=MAX_NOISE)
        try:
            self._process = start(
                words,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                own_session=True,  # the rollback needs it after Ctrl-C as well
            )
        except CommandError as err:
            raise UnreachableError(f"can't open tunnel - {err.reason}") from err
        self._buffer = b""
        self._writing = threading.Lock()
        self._closed = threading.Event()
        try:
            self._greet()
        except BaseException:
            self.close()
            raise
        threading.Thread(target=self._beat, daemon=True).start()

    def ask(self, order: str, values: Mapping[str, object], seconds: float = ANSWER_SECONDS) -> Any:
        """Send a command and return its result. Raises MigrationError with the target's error message.

        ``seconds``: how long the target may be silent; every line of progress restarts the wait.
        """
        self._write(json.dumps({"cmd": order, **values}).encode() + b"\n")
        while True:
            try:
                line = self._line(seconds, f"no reply to command '{order}'")
            except MigrationError:
                self._process.terminate()  # a late response must not be matched to the next command
                self.close()
                raise
            try:
                answer = json.loads(line)
            except ValueError:
                answer = None
            if not isinstance(answer, Mapping):
                self._host.out.line(f"[{self._node}] {line}")  # remote program output
                continue
            if answer.get("success"):
                return answer.get("value")
            raise MigrationError(str(answer.get("msg")))

    def check(self) -> None:
        """Raises UnreachableError when the connection is known to be lost."""
        if self._process.poll() is not None:
            raise UnreachableError("the connection to the target was lost")

    def close(self) -> None:
        """Close the connection, gracefully if the target still listens."""
        self._closed.set()
        with self._writing:
            for stream in (self._process.stdin, self._process.stdout):
                if stream is not None:
                    stream.close()
        for number in (0, signal.SIGTERM, signal.SIGKILL):
            self._process.send_signal(number)
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(END_SECONDS)
                return

    def _beat(self) -> None:
        """Send empty lines to the target as a heartbeat."""
        with suppress(UnreachableError):
            while not self._closed.wait(BEAT_SECONDS):
                self._write(b"\n")

    def _write(self, data: bytes) -> None:
        with self._writing:
            stream = self._process.stdin
            if stream is None or stream.closed:
                raise UnreachableError("the tunnel is closed")
            try:
                os.write(stream.fileno(), data)
            except OSError as err:
                raise UnreachableError(f"writing to tunnel failed: {err.strerror}") from err

    def _greet(self) -> None:
        for _ in range(MAX_NOISE):
            line = self._line(GREETING_SECONDS, "can't open tunnel - no reply")
            if line == GREETING:
                if self._errors:
                    said = " / ".join(self._errors)
                    self._host.out.warning(
                        f"the shell of node '{self._node}' prints at its start (.bashrc?): {said}"
                    )
                return
            if line == "no quorum":
                raise MigrationError("can't open tunnel - no quorum on target node")
            self._errors.append(line)
        raise UnreachableError(f"can't open tunnel - got strange reply from tunnel ('{self._errors[0]}')")

    def _line(self, seconds: float, failure: str) -> str:
        stream = self._process.stdout
        if stream is None or stream.closed:
            raise UnreachableError("the tunnel is closed")
        end = time.monotonic() + seconds
        while b"\n" not in self._buffer:
            ready, _, _ = select.select([stream], [], [], min(seconds, SLICE_SECONDS))
            if not ready:
                if time.monotonic() >= end:
                    raise UnreachableError(f"{failure}: got timeout ({seconds:g} s)")
                self._host.clock.sleep(0)  # where a request to stop is noticed
                continue
            data = os.read(stream.fileno(), 65536)
            if not data or len(self._buffer) > MAX_LINE:
                raise UnreachableError(
                    f"{failure}: {' / '.join(self._errors) or 'the connection was closed'}"
                )
            self._buffer += data
        line, _, self._buffer = self._buffer.partition(b"\n")
        return line.decode("utf-8", "replace").rstrip("\r")
