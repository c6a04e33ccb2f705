"""The multiplexer's protocol, its times and its decisions. No I/O.

Any byte from a client means "alive", and ``V`` as the last byte before closing disarms it. A client that
begins with `GREETING` sends lines instead, which carry the time from which its timeout counts.
"""

from __future__ import annotations

import math
from typing import Final

from quorate.base.dataclass import dataclass

CLIENT_TIMEOUT: Final = 60.0
MIN_CLIENT_TIMEOUT: Final = 50.0
"""A network outage of 30 s, the new membership and one round of 10 s must fit."""
WARNING_SECONDS: Final = 10.0
"""How long before a client's timeout the warning is logged."""
LIMITED_WARNING_SECONDS: Final = 4.0
"""The same with a short timeout, of which a failure of another node leaves 5 s."""
DEVICE_TIMEOUT: Final = 10
MIN_DEVICE_TIMEOUT: Final = 5
"""The device is fed once a second; a shorter timeout would reset a node that is only busy."""
MIN_LIMIT: Final = 15
"""The shortest timeout that a client can ask for."""
MAX_LIMIT_AGE: Final = 3.0
"""A limit is ignored unless the last feed is this recent: it would reset a node that was only delayed."""
RESET_DEADLINE: Final = 110.0
"""A node must be reset this long after it renewed its lock, which others can take after 120 s."""
MAX_DEVICE_TIMEOUT: Final = int(RESET_DEADLINE - MIN_CLIENT_TIMEOUT) // 2
MAX_CLIENTS: Final = 98
MAX_TEXT: Final = 500
"""Characters of a client's name or reason."""
MAX_LINE: Final = 4 * MAX_TEXT + 100

GREETING: Final = b"\0quorate-watchdog-1 "
DISARM: Final = b"V"
NO_LIMIT: Final = b"unlimit\n"

CRITICAL: Final = 2
"""The syslog priority from which journald flushes to disk at once."""
INFO: Final = 6


def client_timeout(device_timeout: int) -> float:
    """Return the clients' timeout that keeps `RESET_DEADLINE` with this device.

    The device's timeout counts twice: the kernel feeds it once more if the multiplexer is killed.
    """
    return min(CLIENT_TIMEOUT, RESET_DEADLINE - 2 * device_timeout)


def encode_greeting(name: str) -> bytes:
    return GREETING + _encode_text(name)


def encode_feed(since: float) -> bytes:
    return f"feed {since!r}\n".encode()


def encode_reason(reason: str | None) -> bytes:
    return b"reason " + _encode_text(reason or "")


def encode_limit(timeout: int, token: str) -> bytes:
    """Ask for a shorter timeout. The status lists ``token`` for as long as that is in force."""
    return f"limit {timeout} {token}\n".encode()


@dataclass(slots=True)
class _Client:
    pid: int
    fed: float
    name: str | None = None
    """Only a client that sends lines has one."""
    reason: str = ""
    warned: bool = False
    tail: bytes | None = None
    """The last byte, or the incomplete line. None until something is received."""
    limit: int | None = None
    token: str = ""

    def explain(self, event: str) -> str:
        text = f"{self.name or 'client'} (PID {self.pid}) {event}"
        return f"{text}: {self.reason}" if self.reason else text


class Multiplexer:
    """Decides whether the device may be fed. Times are monotonic; ``key`` identifies a connection."""

    def __init__(self, timeout: float = CLIENT_TIMEOUT) -> None:
        self.timeout = timeout
        self.expired: str | None = None
        """Why the device is no longer fed. Once set, it stays."""
        self._clients: dict[int, _Client] = {}
        self._messages: list[tuple[int, str]] = []

    @property
    def clients(self) -> list[str]:
        return [client.name or f"PID {client.pid}" for client in self._clients.values()]

    @property
    def warnings(self) -> list[str]:
        """What clients have announced as the reason for a coming reset."""
        return [f"{client.name}: {client.reason}" for client in self._clients.values() if client.reason]

    @property
    def limits(self) -> dict[str, int]:
        """The short timeouts that are in force, by the tokens of their requests."""
        return {client.token: client.limit for client in self._clients.values() if client.limit}

    def connect(self, key: int, pid: int, now: float) -> None:
        self._clients[key] = _Client(pid, now)

    def receive(self, key: int, data: bytes, now: float) -> None:
        client = self._clients[key]
        if client.name is None and not (client.tail is None and data.startswith(GREETING)):
            client.fed, client.tail = now, data[-1:]
            return
        *lines, tail = ((client.tail or b"") + data).split(b"\n")
        client.tail = tail[:MAX_LINE]
        client.name = client.name or "client"
        for line in lines:
            _apply_line(client, line, now)

    def disconnect(self, key: int) -> None:
        client = self._clients.pop(key)
        if client.tail != DISARM:
            self._expire(client, "did not stop watchdog", "exited without disarming its watchdog")

    def may_feed(self, now: float) -> bool:
        """Check the clients' timeouts, and return whether the device may be fed now."""
        for client in self._clients.values():
            timeout = min(self.timeout, client.limit or self.timeout)
            warning = LIMITED_WARNING_SECONDS if client.limit else WARNING_SECONDS
            left = client.fed + timeout - now
            if left <= 0:
                self._expire(client, "watchdog expired", f"did not feed its watchdog for {timeout:g} s")
            elif (left <= warning) != client.warned and not self.expired:
                client.warned = not client.warned
                if client.warned:
                    self._log(CRITICAL, client, "watchdog is about to expire")
                else:
                    self._log(INFO, client, "watchdog was updated before expiring")
        return self.expired is None

    def take_messages(self) -> list[tuple[int, str]]:
        """Return the new log messages, each with its syslog priority."""
        messages, self._messages = self._messages, []
        return messages

    def _expire(self, client: _Client, message: str, cause: str) -> None:
        if self.expired is None:
            self.expired = client.explain(cause)
            self._log(CRITICAL, client, f"{message} - disable watchdog updates")

    def _log(self, priority: int, client: _Client, message: str) -> None:
        self._messages.append((priority, f"client (PID {client.pid}) {message}"))


def _apply_line(client: _Client, line: bytes, now: float) -> None:
    """Unknown and malformed lines are ignored, so they never count as a feed."""
    command, _, argument = line.partition(b" ")
    text = argument.decode(errors="replace")[:MAX_TEXT]
    if command + b" " == GREETING:
        client.name = text or client.name
    elif command == b"reason":
        client.reason = text
    elif line + b"\n" == NO_LIMIT:
        client.limit = None
    elif command == b"limit":
        timeout, _, token = text.partition(" ")
        if timeout.isdecimal() and int(timeout) >= MIN_LIMIT and token and now - client.fed <= MAX_LIMIT_AGE:
            client.limit, client.token = int(timeout), token
    elif command == b"feed":
        try:
            since = float(text)
        except ValueError:
            return
        if math.isfinite(since):
            client.fed = min(since, now)


def _encode_text(text: str) -> bytes:
    return " ".join(text.split())[:MAX_TEXT].encode(errors="replace") + b"\n"
