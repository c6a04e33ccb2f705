"""Taking back must go on when nothing can be said any more."""

from __future__ import annotations

import errno
import signal

import pytest

from quorate.base.errors import ClusterError
from quorate.base.undo import UndoList, taken_back


def test_a_full_disk_under_the_log_does_not_end_the_taking_back() -> None:
    def full(text: str) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    done: list[int] = []
    undo = UndoList()
    for number in range(3):
        undo.add(f"step {number}", lambda n=number: done.append(n), by_hand="")  # type: ignore[misc]
    assert undo.run(full) == []
    assert done == [2, 1, 0]


def test_ctrl_c_twice_does_not_hide_what_is_left_to_do() -> None:
    def fail() -> None:
        signal.raise_signal(signal.SIGINT)  # to this thread: pytest has others
        raise ClusterError("no route to host")

    undo = UndoList()
    undo.add("take back the entry", fail, by_hand="run 'pvecm delnode n2'")
    with (
        pytest.raises(ClusterError, match=r"no route to host.*: run 'pvecm delnode n2'"),
        taken_back(undo, lambda text: None, "The join"),
    ):
        raise KeyboardInterrupt
