"""A file's way into the tree and out of it."""

from __future__ import annotations

import os

import pytest

from quorate.fuse import requests as r
from quorate.pmxcfs.mount.file_states import MAKING, TRANSITIONS, Event, State
from quorate.pmxcfs.mount.inodes import File
from tests.support.filesystem.fake_kernel import Kernel


def reachable(start: State) -> set[State]:
    found = {start}
    while more := {after for (state, _), after in TRANSITIONS.items() if state in found} - found:
        found |= more
    return found


def test_every_state_is_reached_and_every_file_can_end() -> None:
    assert reachable(State.NEW) == set(State)
    assert all(State.GONE in reachable(state) for state in State)
    assert {event for _, event in TRANSITIONS} == set(Event)


def test_nothing_comes_back_to_the_making() -> None:
    assert not any(after in MAKING for (state, _), after in TRANSITIONS.items() if state not in MAKING)


def test_what_cannot_happen_is_a_fault() -> None:
    file = File(64, None)
    with pytest.raises(KeyError):
        file.happened(Event.REMOVED)


def test_a_files_whole_life() -> None:
    kernel = Kernel()
    _, _, fh = kernel.create(b"f", os.O_RDWR)
    (file,) = (each for each in kernel.mount.space.inodes if isinstance(each, File))
    seen = [file.state]
    kernel.write(fh, 0, b"text")
    kernel.ask("flush", 0, r.FlushIn(fh, 0))
    seen.append(file.state)
    kernel.cluster.deliver()
    seen.append(file.state)
    kernel.call("unlink", 1, r.UnlinkIn(b"f"))
    seen.append(file.state)
    assert kernel.read(fh) == b"text"
    kernel.call("release", 0, r.ReleaseIn(fh, 0, 0, 0))
    seen.append(file.state)
    assert seen == [State.NEW, State.CREATING, State.STORED, State.UNLINKED, State.GONE]
