"""Deferred FUSE replies: sent after delivery, after cache invalidations, or on a signal."""

from __future__ import annotations

from collections.abc import Callable
from errno import EINTR
from typing import Any, Final

from quorate.fuse.operations import Handler, Reply
from quorate.fuse.requests import Request
from quorate.pmxcfs.base.wire import FsMessage
from quorate.pmxcfs.mount.kernel import Kernel
from quorate.pmxcfs.mount.notices import Notices
from quorate.pmxcfs.mount.submitter import Submitter

PATIENCE: Final = 1.0
"""Seconds before a signal fails a blocked call. A healthy cluster replies much sooner, so callers do not get
EINTR for an operation that took effect."""

HOLD: Final = 1.0
"""Maximum seconds that a reply waits for earlier invalidations. They take well below a millisecond unless
another pending request holds a kernel lock."""

Held = tuple[Request, Reply, tuple[int, ...]]


class Answers:
    """Sends deferred replies. Used from the loop's thread only."""

    def __init__(self, submitter: Submitter, notices: Notices, mono: Callable[[], float]) -> None:
        self._submitter = submitter
        self._notices = notices
        self._mono = mono
        self._session: Kernel | None = None
        self._call_soon: Callable[[Callable[[], None]], None] | None = None
        self._interrupted: dict[int, float] = {}
        self._held: list[Held] = []
        self._holding: list[tuple[float, list[Held]]] = []
        self.unheard: Callable[[Request, bytes], None] = _forget
        """Called with a reply that the kernel rejected because a signal had interrupted the call."""

    def attach(self, session: Kernel, call_soon: Callable[[Callable[[], None]], None] | None) -> None:
        """See ``Mount.attach``."""
        self._session = session
        self._call_soon = call_soon

    # One request

    def waits(self, request: Request) -> bool:
        """Whether its caller still waits. If not, the kernel learns nothing from the answer."""
        assert self._session is not None
        return self._session.waits(request.unique)

    def answer(self, request: Request, reply: Reply) -> None:
        """Answer a request that was left open (nothing happens when nobody waits any more)."""
        assert self._session is not None
        if self._interrupted:
            self._interrupted.pop(request.unique, None)
        if reply is None:
            return
        if isinstance(reply, int):
            self._session.error(request.unique, reply)
        elif not self._session.reply(request.unique, reply):
            self.unheard(request, reply)

    def answer_safe(self, request: Request, reply: Reply, locks: tuple[int, ...]) -> None:
        """Reply once the change is as durable as the mode promises. ``locks``: see `_answer_delivered`."""
        self._submitter.when_safe(
            lambda safe: self._answer_delivered(request, reply if safe >= 0 else -safe, locks)
        )

    def send(
        self,
        message: FsMessage,
        request: Request,
        then: Callable[[], Reply],
        *more_locks: int,
        back: Callable[[], None] | None = None,
    ) -> None:
        """Submit; answer ``request`` with the error, or with what ``then`` gives after success.

        ``more_locks``: see ``_answer_delivered``; the request's own inode is always one of them. ``then`` is
        left out when nobody waits any more: the kernel is told of the change as of another node's. ``back``:
        called at last in any case.
        """

        def done(result: int) -> None:
            if result < 0:
                self.answer(request, -result)
            elif self.waits(request):
                self.answer_safe(request, then(), (request.nodeid, *more_locks))
            if back is not None:
                back()

        self._submitter.submit(message, done)

    def again(self, handler: Handler, request: Request, body: Any) -> Callable[[], None]:
        """A call that serves the request from the beginning."""
        return lambda: self.answer(request, handler(request, body))

    def _answer_delivered(self, request: Request, reply: Reply, locks: tuple[int, ...]) -> None:
        """Reply once the kernel has processed all invalidations for earlier operations.

        A caller that made a change or took a lock thus sees everything previously acknowledged on any node,
        regardless of kernel caches. ``locks``: the kernel locks held for this request, named as in Session.
        An invalidation that needs one would deadlock, so the reply is then sent immediately.
        """
        assert self._session is not None
        if self._call_soon is None or (not self._notices.waiting and self._session.notifications_taken):
            self.answer(request, reply)
        else:
            self._held.append((request, reply, locks))

    # The end of a round

    @property
    def has_notices(self) -> bool:
        """Whether ``send_notices`` has anything to do."""
        return bool(self._notices.waiting or self._held)

    def send_notices(self) -> None:
        """To be called at the end of every round."""
        if self._session is None:
            return
        if self._notices.waiting:
            self._notices.send(self._session)
        if self._held:
            self._hold(self._session)

    def _hold(self, session: Kernel) -> None:
        """Defer the replies that must follow the notifications just sent in this round."""
        assert self._call_soon is not None
        held, self._held = self._held, []
        waiting = []
        for item in held:
            if session.notifications_need(item[2]):
                self.answer(item[0], item[1])
            else:
                waiting.append(item)
        if waiting:
            call_soon = self._call_soon
            batch = (self._mono() + HOLD, waiting)
            self._holding.append(batch)
            session.after_notifications(lambda: call_soon(lambda: self._release(batch)))

    def _release(self, batch: tuple[float, list[Held]]) -> None:
        if batch in self._holding:
            self._holding.remove(batch)
            for request, reply, _ in batch[1]:
                self.answer(request, reply)

    # Signals

    def interrupted(self, request: Request) -> Reply:
        """A process that waits got a signal."""
        self._interrupted.setdefault(request.unique, self._mono() + PATIENCE)
        return None

    def answer_interrupted(self) -> None:
        """Fail interrupted calls after their grace period; call a few times a second.

        Their operations still take effect on delivery.
        """
        now = self._mono()
        while self._holding and self._holding[0][0] <= now:
            self._release(self._holding[0])
        if not self._interrupted or self._session is None:
            return
        for unique, deadline in list(self._interrupted.items()):
            if not self._session.waits(unique):
                del self._interrupted[unique]
            elif deadline <= now:
                del self._interrupted[unique]
                self._session.error(unique, EINTR)


def _forget(request: Request, reply: bytes) -> None:
    """Do nothing: most undelivered replies need no cleanup."""
