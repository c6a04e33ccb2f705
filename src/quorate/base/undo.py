"""Rolls back a multi-step operation that fails partway."""

from __future__ import annotations

import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import field

from quorate.base.dataclass import dataclass
from quorate.base.errors import ClusterError, QuorateError


@dataclass(frozen=True, slots=True)
class _Entry:
    what: str
    by_hand: str
    action: Callable[[], None]


@dataclass(slots=True)
class UndoList:
    """Undo actions, each with a description and manual instructions in case it fails."""

    _entries: list[_Entry] = field(default_factory=list)

    def add(self, what: str, action: Callable[[], None], *, by_hand: str) -> None:
        self._entries.append(_Entry(what, by_hand, action))

    def commit(self) -> None:
        """Discard the undo actions, once the operation can no longer be rolled back."""
        self._entries.clear()

    def run(self, report: Callable[[str], None]) -> list[str]:
        """Run the undo actions in reverse order; return manual instructions for those that failed."""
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
    """Defer SIGTERM and SIGHUP during a rollback, since a partial one is worse than none.

    SIGINT is discarded: the operation is already aborting, and it would hide the remaining manual steps.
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
    """Roll back the operation ``what`` if the block fails. A ClusterError lists any failed undo steps."""
    try:
        yield
    except BaseException as e:
        left = undo.run(report)
        if left:
            steps = "\n".join(f"* {text}" for text in left)
            raise ClusterError(f"{e}\n{what} was taken back, except for:\n{steps}") from e
        raise
    undo.commit()
