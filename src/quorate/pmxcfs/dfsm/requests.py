"""Track a machine's local messages from submission to reply: held, sent, unresolved.

Every queue is bounded and every request has a deadline (W2, W23).
"""

from __future__ import annotations

from bisect import insort
from collections import deque
from collections.abc import Callable, Iterator, Sequence

from quorate.base.compiler_marks import mypyc_attr

REQUEST_SECONDS = 30.0
"""After this long a caller gets EBUSY, wherever its message is: programs can retry."""

AGAIN_SECONDS = 2.0
"""Shorter timeout used after a request has timed out. The kernel serializes changes to a directory and blocks
other processes uninterruptibly, so their full timeouts would add up."""

MAX_HELD = 4096
"""Messages kept back while not synced: far more than FUSE queues in the seconds of a synchronisation."""

MAX_HELD_BYTES = 64 << 20
"""Size limit of held messages: half the file system's capacity."""

MAX_IN_FLIGHT = 1024
"""Own messages sent and not delivered yet; beyond it senders wait here, not in Corosync."""

MAX_IN_FLIGHT_BYTES = 16 << 20
"""Size limit of in-flight messages, which are kept until delivery: sixteen maximum-size files."""


class Request:
    """A local message. ``token`` is None if no caller is waiting for it."""

    __slots__ = ("count", "deadline", "payload", "size", "subtype", "time", "token")

    def __init__(
        self, subtype: int, payload: tuple[bytes, ...], token: object | None, deadline: float, size: int
    ) -> None:
        self.subtype = subtype
        self.payload = payload
        self.token = token
        self.deadline = deadline
        self.size = size
        self.count = 0
        self.time = 0
        """The header's time, once sent."""


@mypyc_attr(allow_interpreted_subclasses=True)
class Requests:
    """Bookkeeping of own messages. Counts are given in the order of sending and survive rejoining."""

    def __init__(self) -> None:
        self.count = 0
        self.held: deque[Request] = deque()
        self.sent: dict[int, Request] = {}
        self.unresolved: list[Request] = []
        self.applied: list[Request] = []
        """Requests that succeeded while others were unresolved; their effects prove nothing for those."""
        self.recent_timeout = False
        """A request timed out, with no local delivery or synchronisation since. The machine resets this."""
        self._held_bytes = 0
        self._sent_bytes = 0
        self._deadlines: deque[Request] = deque()

    def hold(
        self, subtype: int, payload: Sequence[bytes], token: object | None, now: float
    ) -> Request | None:
        """Queue a message; return None if a limit is reached."""
        size = sum(map(len, payload))
        if len(self.held) >= MAX_HELD or self._held_bytes + size > MAX_HELD_BYTES:
            return None
        request = Request(subtype, tuple(payload), token, now + self._patience, size)
        self.held.append(request)
        self._held_bytes += size
        self._watch(request)
        return request

    def pass_on(
        self, subtype: int, payload: Sequence[bytes], token: object | None, now: float, time: int
    ) -> Request | None:
        """As ``hold``, ``take`` and ``number`` in one; None when others go first or too much is in flight."""
        size = sum(map(len, payload))
        if self.held or not self._fits(size):
            return None
        request = Request(subtype, tuple(payload), token, now + self._patience, size)
        self.number(request, time)
        self._watch(request)
        return request

    @property
    def _patience(self) -> float:
        return AGAIN_SECONDS if self.recent_timeout else REQUEST_SECONDS

    def _fits(self, size: int) -> bool:
        """Whether so many bytes may be in flight besides those that are; a single message always may."""
        return len(self.sent) < MAX_IN_FLIGHT and (
            self._sent_bytes + size <= MAX_IN_FLIGHT_BYTES or not self.sent
        )

    def _watch(self, request: Request) -> None:
        """Track the request's deadline."""
        if request.token is None:
            return
        deadlines = self._deadlines
        if deadlines and deadlines[-1].deadline > request.deadline:  # after a timeout
            insort(deadlines, request, key=_deadline)
        else:
            deadlines.append(request)

    @property
    def sendable(self) -> bool:
        """Whether a held message may go out as far as the bound on messages in flight is concerned."""
        return bool(self.held) and self._fits(self.held[0].size)

    def take(self) -> Request:
        """The next held message."""
        request = self.held.popleft()
        self._held_bytes -= request.size
        return request

    def withdraw(self, unwanted: Callable[[int, Sequence[bytes]], bool]) -> list[Request]:
        """Remove and return the held messages that match ``unwanted``."""
        withdrawn = [request for request in self.held if unwanted(request.subtype, request.payload)]
        for request in withdrawn:
            self.held.remove(request)
            self._held_bytes -= request.size
        return withdrawn

    def number(self, request: Request, time: int) -> int:
        """Mark the request as sent; assign and return the next count."""
        self.count = count = self.count + 1
        request.count = count
        request.time = time
        self.sent[count] = request
        self._sent_bytes += request.size
        return count

    def delivered(self, count: int) -> Request | None:
        """The own message with this count came back through the total order."""
        request = self.sent.pop(count, None)
        if request is not None:
            self._sent_bytes -= request.size
        return request

    def cut_off(self) -> None:
        """Whatever is in flight may or may not be applied by the others (core 6.9 step 5, W5)."""
        self.unresolved.extend(self.sent.values())
        self.sent.clear()
        self._sent_bytes = 0

    def doubt(self, request: Request) -> None:
        """Mark a locally failed request as unresolved; peers may have applied it."""
        self.unresolved.append(request)

    def take_applied(self) -> list[Request]:
        """Those that were applied while others were unresolved."""
        applied, self.applied = self.applied, []
        return applied

    def take_unresolved(self) -> list[Request]:
        """All requests whose fate is unknown, oldest first."""
        unresolved, self.unresolved = self.unresolved, []
        return unresolved

    def expire(self, now: float) -> Iterator[object]:
        """Yield the tokens of timed-out requests. Sent requests stay tracked; held ones are dropped."""
        while self._deadlines and (self._deadlines[0].token is None or self._deadlines[0].deadline <= now):
            request = self._deadlines.popleft()
            if request.token is None:
                continue
            token, request.token = request.token, None
            self.recent_timeout = True
            if request.count == 0 and request in self.held:
                self.held.remove(request)
                self._held_bytes -= request.size
            yield token

    def abandon(self) -> Iterator[object]:
        """Drop all requests and yield their tokens."""
        for request in (*self.unresolved, *self.sent.values(), *self.held):
            if request.token is not None:
                yield request.token
                request.token = None
        self.unresolved.clear()
        self.applied.clear()
        self.sent.clear()
        self.held.clear()
        self._deadlines.clear()
        self._held_bytes = self._sent_bytes = 0


def _deadline(request: Request) -> float:
    return request.deadline
