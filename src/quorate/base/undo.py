"""What has to be taken back when an operation of several steps fails in the middle."""

from __future__ import annotations

import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field

from quorate.base.errors import ClusterError, QuorateError


@dataclass(frozen=True, slots=True)
class _Entry:
    what: str
    by_hand: str
    action: Callable[[], None]


@dataclass(slots=True)
class UndoList:
    """Actions to run backwards. Each says what it restores and how a person does it if it fails."""

    _entries: list[_Entry] = field(default_factory=list)

    def add(self, what: str, action: Callable[[], None], *, by_hand: str) -> None:
        self._entries.append(_Entry(what, by_hand, action))

    def commit(self) -> None:
        """The operation has passed the point up to which it can be taken back."""
        self._entries.clear()

    def run(self, report: Callable[[str], None]) -> list[str]:
        """Take everything back, last first; returns what a person has to do for what failed."""
        left = []
        with uninterrupted():
            while self._entries:
                entry = self._entries.pop()
                with suppress(OSError):  # the disk under the log may be full
                    report(f"undo: {entry.what}")
                try:
                    entry.action()
                except (QuorateError, OSError) as e:
                    left.append(f"{entry.what} failed ({e}): {entry.by_hand}")
        return left


@contextmanager
def uninterrupted() -> Iterator[None]:
    """Hold an interrupt back while something is taken back: half of that is worse than either end.

    Ctrl-C is then forgotten. It asked for an end, which is here, and would hide what is left for a person.
    """
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT, signal.SIGTERM, signal.SIGHUP})
    try:
        yield
    finally:
        if signal.SIGINT not in blocked:
            signal.sigtimedwait({signal.SIGINT}, 0)
        signal.pthread_sigmask(signal.SIG_SETMASK, blocked)


@contextmanager
def taken_back(undo: UndoList, report: Callable[[str], None], what: str) -> Iterator[None]:
    """Run the undo list when the body fails; the error says what could not be taken back of ``what``."""
    try:
        yield
    except BaseException as e:
        left = undo.run(report)
        if left:
            steps = "\n".join(f"* {text}" for text in left)
            raise ClusterError(f"{e}\n{what} was taken back, except for:\n{steps}") from e
        raise
    undo.commit()
